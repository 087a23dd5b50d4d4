// The verdict at the top. The node judges; this only words its status and lists its findings.
import { $, clockTime, html, plural, setChildren, setText } from "./common.js";
import { nameOf } from "./cluster.js";

function show(tone, verdict, summary) {
  $("health").dataset.tone = tone;
  setText($("verdict"), verdict);
  setText($("summary"), summary);
  document.title = `${verdict} · Tenure`;
}

function describe({ status, members }) {
  const leader = members.find((member) => member.id === status.leader_id);
  const sentences = [];
  if (!status.write) {
    sentences.push(`Writes through this node fail: ${status.reason}.`);
  } else if (leader) {
    sentences.push(`${nameOf(leader)} leads.`);
  }
  if (status.role === "spare") {
    sentences.push(`This ${status.ephemeral ? "sidecar" : "spare"} keeps no table; it passes ` +
      "calls on to the leader.");
  }
  if (status.voters !== "0") {
    const verb = status.voters_up === "1" ? "is" : "are";
    sentences.push(status.voters === "1" && status.voters_up === "1" ? "There is one voter."
      : `${status.voters_up} of ${plural(status.voters, "voter")} ${verb} up.`);
  }
  if (status.write && status.voters !== "0") {
    sentences.push(status.redundancy_left === "0" ? "The cluster cannot afford to lose a voter."
      : `The cluster can lose ${plural(status.redundancy_left, "voter")} and keep serving.`);
  }
  return sentences.join(" ");
}

// Commands stand between backticks.
function prose(text) {
  return text.split("`").map((part, index) => (index % 2 ? html("code", {}, part) : part));
}

function findingItem(finding, status) {
  const value = status[finding.field];
  const hasValue = value !== undefined && value !== "" && finding.field !== "reason";
  const field = finding.field === finding.name ? "" : ` · ${finding.field}`;
  return html("li", { "data-tone": finding.problem ? "warn" : "idle" },
    html("p", { class: "what" }, ...prose(finding.what)),
    html("p", { class: "advice" }, ...prose(finding.advice)),
    html("p", { class: "source" }, finding.name, hasValue && `${field}: ${value}`));
}

export function showHealth(overview) {
  const { status, findings } = overview;
  const problems = findings.filter((finding) => finding.problem).length;
  if (!status.write) {
    show("bad", status.cluster_id ? "Not serving" : "No cluster yet", describe(overview));
  } else if (problems > 0) {
    show("warn", `Serving, with ${plural(problems, "problem")}`, describe(overview));
  } else {
    show("good", "Healthy", describe(overview));
  }
  setChildren($("findings"), ...findings.map((finding) => findingItem(finding, status)));
}

export function showUnreachable(why, heardAt) {
  const since = heardAt ? ` What you see below is from ${clockTime(heardAt)}.` : "";
  show("bad", "Node unreachable", `${why[0].toUpperCase()}${why.slice(1)}. The rest of the ` +
    `cluster may be serving.${since} This page reconnects by itself.`);
  setChildren($("findings"));
}
