// The verdict at the top. The node judges; this only words its status and lists its findings.
import { $, clockTime, exact, html, plural, setChildren, setText, visible } from "./common.js";
import { nameOf } from "./cluster.js";

const MIB = 1048576n;

function show(tone, verdict, summary) {
  document.body.classList.toggle("serving", tone === "good" || tone === "warn");
  $("health").dataset.tone = tone;
  setText($("verdict"), verdict);
  setText($("summary"), visible(summary));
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
  if (status.memory_held_percent !== undefined) {
    const budget = exact(BigInt(status.memory_budget_bytes) / MIB);
    const largest = status.memory_largest_namespace;
    sentences.push(`Memory is at ${status.memory_held_percent}% of a budget of ${budget} MiB` +
      (largest ? `, and the largest namespace is ${largest}.` : "."));
  }
  return sentences.join(" ");
}

// Commands stand between backticks.
function prose(text) {
  return visible(text).split("`").map((part, index) => (index % 2 ? html("code", {}, part) : part));
}

function findingItem(finding, status) {
  const value = status[finding.field];
  const hasValue = value !== undefined && value !== "" && finding.field !== "reason";
  const field = finding.field === finding.name ? "" : ` · ${finding.field}`;
  const tone = finding.problem ? "warn" : "idle";
  return html("li", { "data-tone": finding.outage ? "bad" : tone },
    html("p", { class: "what" }, ...prose(finding.what)),
    html("p", { class: "advice" }, ...prose(finding.advice)),
    html("p", { class: "source" }, finding.name, hasValue && `${field}: ${visible(String(value))}`));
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

// Withdraws the verdict and the findings, which may no longer be true.
function showUnknown(tone, verdict, why, heardAt, reconnects = true) {
  const since = heardAt ? ` What you see below is from ${clockTime(heardAt)}.` : "";
  document.body.classList.add("stale");
  show(tone, verdict, `${why}${since}${reconnects ? " This page reconnects by itself." : ""}`);
  setChildren($("findings"));
}

export function showUnreachable({ message, cause }, heardAt) {
  const why = `${message[0].toUpperCase()}${message.slice(1)}.`;
  if ([401, 403].includes(cause)) {
    showUnknown("bad", "Access refused", why, heardAt, cause === 403); // 401 ends the login
  } else {
    showUnknown("bad", "Node unreachable", `${why} The rest of the cluster may be serving.`,
      heardAt);
  }
}

export function showResting(heardAt) {
  showUnknown("idle", "Not updating", "A tab in the background stops asking the node.", heardAt);
}
