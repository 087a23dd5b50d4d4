// The live stream: changes of leases as the node sends them, and changes of the cluster as the
// overviews show them. Each group keeps its own newest rows, so a flood in one evicts no other.
import { $, clockTime, exact, html, isPressed, name, plural, rounded, setPressed, setText }
  from "./common.js";
import { nameOf } from "./cluster.js";
import { listen } from "./stream.js";

const ROWS_MAX = 100; // of a group

const groups = {
  transferred: { label: "Takeovers", shown: true },
  teardown: { label: "Teardowns", shown: true },
  expired: { label: "Expiries", shown: true },
  other: { label: "Other", shown: false },
  cluster: { shown: true },
};

// For each kind of change: its tag, and what stands before the owner.
const WORDS = {
  transferred: ["takeover", ""],
  teardown: ["teardown", "by"],
  expired: ["expired", "was held by"],
  granted: ["granted", "to"],
  regranted: ["granted", "again to"],
  reestablished: ["granted", "anew to"],
  released: ["released", "by"],
  settled: ["settled", "never reached"],
  purged: ["purged", "was held by"],
  restored: ["restored", "was held by"],
};

let lastOverview = null;
let wasLive = false;
let liveState = ["idle", "Connecting"];
let held = []; // rows that came during a pause: [group, row]

const groupOf = (kind) => (kind in groups ? kind : "other");

function showEmptyState() {
  $("events-empty").hidden = Object.values(groups)
    .some((group) => group.shown && group.rows.length > 0);
}

function insert(group, row) {
  row.hidden = !group.shown;
  $("events").prepend(row);
  group.rows.push(row);
  if (group.rows.length > ROWS_MAX) {
    group.rows.shift().remove();
  }
}

function add(groupName, tag, subject, detail) {
  const row = html("li", { class: groupName },
    html("span", { class: "tag" }, tag),
    html("span", { class: "subject" }, ...subject),
    html("time", {}, clockTime(Date.now())),
    detail && html("span", { class: "detail" }, ...detail));
  const group = groups[groupName];
  if (!isPressed($("pause"))) {
    insert(group, row);
    showEmptyState();
    return;
  }
  held.push([group, row]);
  const same = held.filter(([other]) => other === group);
  held = same.length > ROWS_MAX ? held.filter((entry) => entry !== same[0]) : held;
}

function holders(change) {
  if (change.hidden) {
    return [html("span", { class: "withheld" }, "value hidden")];
  }
  if (change.change === "transferred") {
    return [name(change.previous_owner), html("span", { "aria-label": "to" }, "→"),
      name(change.owner)];
  }
  return [html("span", {}, WORDS[change.change]?.[1]), name(change.owner)];
}

function onChanges({ changes, counts }) {
  const tagOf = (kind) => WORDS[kind]?.[0] ?? kind;
  for (const change of changes) {
    const ns = change.ns !== "default" && html("span", { class: "ns" }, change.ns);
    add(groupOf(change.change), tagOf(change.change), [name(change.key), ns], holders(change));
  }
  for (const [kind, count] of Object.entries(counts)) {
    const group = groups[groupOf(kind)];
    group.count += Number(count);
    setText(group.counter, rounded(group.count));
    const more = Number(count) - changes.filter((change) => change.change === kind).length;
    if (more > 0) {
      add(groupOf(kind), tagOf(kind), [html("em", {}, `and ${exact(more)} more`)]);
    }
  }
}

function setLive(tone, text) {
  liveState = [tone, text];
  const paused = isPressed($("pause"));
  $("live").dataset.tone = paused ? "idle" : tone;
  setText($("live"), paused ? "Paused" : text);
}

function onState({ live, why }) {
  if (live && wasLive && liveState[0] !== "good") {
    add("cluster", "gap", ["The stream is back"], ["Changes in between are not shown"]);
  }
  wasLive ||= live;
  setLive(live ? "good" : "warn", live ? "Live" : `Waiting: ${why}`);
}

// Sidecars come and go all the time; the picture shows those.
export function noteClusterChanges(now) {
  const before = lastOverview;
  lastOverview = now;
  if (!before) {
    return;
  }
  const residents = ({ members }) => new Map(members.filter((member) => !member.ephemeral)
    .map((member) => [member.id, member]));
  const [was, is] = [residents(before), residents(now)];
  const note = (tag, member, text) => add("cluster", tag, [name(nameOf(member))], [text]);
  for (const [id, member] of is) {
    const old = was.get(id);
    if (!old) {
      note("member", member, "has joined");
    } else if (old.state !== member.state && member.state !== "suspect") {
      note("member", member, `is ${member.state}`);
    } else if (old.role !== member.role && member.role !== "none") {
      note("member", member, `is now a ${member.role}`);
    }
  }
  for (const [id, member] of was) {
    if (!is.has(id)) {
      note("member", member, "has left");
    }
  }
  const leader = is.get(now.status.leader_id);
  if (leader && leader.id !== before.status.leader_id) {
    const voters = `${now.status.voters_up} of ${plural(now.status.voters, "voter")} up`;
    note("leader", leader, `leads now, with ${voters}`);
  }
}

for (const [groupName, group] of Object.entries(groups)) {
  Object.assign(group, { rows: [], count: 0, counter: html("b", {}, "0") });
  if (group.label) {
    const chip = html("button", { type: "button", class: groupName, "aria-pressed": group.shown },
      group.label, group.counter);
    chip.addEventListener("click", () => {
      group.shown = !group.shown;
      setPressed(chip, group.shown);
      group.rows.forEach((row) => { row.hidden = !group.shown; });
      showEmptyState();
    });
    $("groups").append(chip);
  }
}

listen({ changes: onChanges, state: onState, closed: () => setLive("bad", "Disconnected") });

$("pause").addEventListener("click", () => {
  setPressed($("pause"), !isPressed($("pause")));
  held.splice(0).forEach(([group, row]) => insert(group, row));
  showEmptyState();
  setLive(...liveState);
});
