// The activity: changes of leases, first those that the node remembers and then as it sends them,
// and changes of the cluster as the overviews show them. Each group keeps its own newest rows, so a
// flood in one evicts no other.
import { $, askHistory, clockTime, exact, html, isPressed, name, ownerName, plural, rounded,
  setPressed, setText } from "./common.js";
import { nameOf } from "./cluster.js";
import { listen } from "./stream.js";

const ROWS_MAX = 100; // of a group

const groups = {
  granted: { label: "Grants" },
  released: { label: "Releases" },
  transferred: { label: "Takeovers" },
  teardown: { label: "Teardowns" },
  expired: { label: "Expiries" },
  cluster: {},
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
let past = null; // a promise of the ids of the changes from the node's history, once they are shown

const tagOf = (kind) => WORDS[kind]?.[0] ?? kind;
const groupOf = (kind) =>
  (kind in groups ? kind : tagOf(kind) === "granted" ? "granted" : "released");
const idOf = ({ change, token, ns, key }) => `${change} ${token} ${ns} ${key}`;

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

function add(groupName, tag, subject, detail, agoMs = 0) {
  const row = html("li", { class: groupName },
    html("span", { class: "tag" }, tag),
    html("span", { class: "subject" }, ...subject),
    html("time", {}, clockTime(Date.now() - agoMs)),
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
    return [ownerName(change.previous_owner), html("span", { "aria-label": "to" }, "→"),
      ownerName(change.owner)];
  }
  return [html("span", {}, WORDS[change.change]?.[1]), ownerName(change.owner)];
}

function addCount(kind, count) {
  const group = groups[groupOf(kind)];
  group.count += count;
  setText(group.counter, rounded(group.count));
}

function addChange(change) {
  const ns = change.ns !== "default" && html("span", { class: "ns" }, change.ns);
  const permit = change.permit && html("span", { class: "permit" }, name(change.permit));
  add(groupOf(change.change), tagOf(change.change), [permit, name(change.key), ns],
    holders(change), Number(change.ago_ms ?? 0));
  addCount(change.change, 1);
}

// Asked for once the stream is open, so that no change falls between the two. Some may be in both.
async function showPast() {
  const { changes } = await askHistory();
  changes.forEach(addChange);
  return new Set(changes.map(idOf));
}

async function onChanges({ changes, counts }) {
  const shown = await (past ??= showPast());
  changes.filter((change) => !shown.has(idOf(change))).forEach(addChange);
  for (const [kind, count] of Object.entries(counts)) {
    const more = Number(count) - changes.filter((change) => change.change === kind).length;
    if (more > 0) {
      addCount(kind, more);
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
  past ??= showPast();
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
  Object.assign(group, { shown: true, rows: [], count: 0, counter: html("b", {}, "0") });
  group.counter.title = "Counted from the first one that this page has shown";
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
