// Leases by namespace and by owner. A row narrows the table of leases to that name. The node has
// counters for namespaces, but must read leases to count owners, so in a large table the page
// counts only the first ones until it is asked for all. That count is dated, and stays until the
// table is small again.
import { $, ask, clockTime, exact, html, name, ownerName, plural, route, setText, showRows }
  from "./common.js";
import { onView, setView, view } from "./view.js";

const ROWS_MAX = 50;
const REFRESH_MS = 2000;
const REFRESH_MS_PER_LEASE = 0.5; // so that an open page reads at most 2,000 leases a second
const UNASKED_LEASES_MAX = 30000;
const UNASKED_REQUESTS_MAX = 8;

const KINDS = ["namespace", "owner"];

const perKind = (make) => Object.fromEntries(KINDS.map((kind) => [kind, make()]));
const largest = perKind(() => []); // [name, leases], the largest first
const runs = perKind(() => 0); // a count ends when a later one has begun
const refreshAt = perKind(() => 0);
const asked = perKind(() => null); // the last count of all, while later ones are only partial
const isPartial = perKind(() => false); // whether the count that repeats is partial
let hasRedis = false;

// Adds up the parts that the node sends.
async function count(kind, own, wantsAll) {
  const sums = new Map();
  let [cursor, examined] = [{}, 0];
  for (let requests = 0; cursor && own === runs[kind]; requests++) {
    if (!wantsAll && (examined >= UNASKED_LEASES_MAX || requests === UNASKED_REQUESTS_MAX)) {
      break;
    }
    const reply = await ask(route(`api/${kind}s`, cursor));
    for (const [text, leases] of Object.entries(reply.counts)) {
      sums.set(text, (sums.get(text) ?? 0) + leases);
    }
    [cursor, examined] = [reply.next, examined + Number(reply.examined)];
  }
  return { sums, examined, isWhole: !cursor, at: Date.now() };
}

function showBars(kind) {
  const rows = largest[kind];
  showRows($(`${kind}-rows`), rows.map(([text, leases]) => [
    html("td", {},
      html("button", { type: "button", "aria-pressed": view[kind] === text },
        (kind === "owner" ? ownerName : name)(text))),
    html("td", { class: "bar" },
      html("progress", { value: (leases / rows[0][1]).toFixed(3), "aria-hidden": true })),
    html("td", { class: "number" }, exact(leases)),
  ]));
}

function show(kind, { sums, examined, isWhole, at }) {
  largest[kind] = [...sums].sort((a, b) => b[1] - a[1]).slice(0, ROWS_MAX);
  showBars(kind);
  if (kind === "namespace") {
    hasRedis = [...sums.keys()].some((ns) => ns.startsWith("redis:"));
  }
  setText($(`${kind}-note`), [
    `${isWhole ? "" : "at least "}${plural(sums.size, kind)}`,
    sums.size > ROWS_MAX && `the largest ${ROWS_MAX}`,
    kind === "owner" && !isWhole && `only the first ${plural(examined, "lease")} are counted`,
    (asked[kind] || examined * REFRESH_MS_PER_LEASE > REFRESH_MS) && `as of ${clockTime(at)}`,
    kind === "owner" && hasRedis && "without Redis locks",
  ].filter(Boolean).join(" · "));
  $("counts").hidden &&= sums.size === 0;
  $("count-all").hidden = !Object.values(isPartial).includes(true);
  setText($("count-all"), Object.values(asked).some(Boolean) ? "Count again" : "Count all");
}

async function refresh(kind, wantsAll) {
  const own = ++runs[kind];
  refreshAt[kind] = Infinity;
  const result = await count(kind, own, wantsAll).catch((error) => ({ error, examined: 0 }));
  if (own !== runs[kind]) {
    return;
  }
  refreshAt[kind] = Date.now() + REFRESH_MS +
    Math.min(result.examined, UNASKED_LEASES_MAX) * REFRESH_MS_PER_LEASE;
  if (result.error) {
    setText($(`${kind}-note`), `Cannot count: ${result.error.message}.`);
    return;
  }
  if (wantsAll) {
    asked[kind] = result;
  } else {
    isPartial[kind] = !result.isWhole;
    asked[kind] = result.isWhole ? null : asked[kind];
  }
  show(kind, asked[kind] ?? result);
}

export function refreshCounts({ status }) {
  KINDS.filter((kind) => status.cluster_id && Date.now() >= refreshAt[kind])
    .forEach((kind) => refresh(kind, false));
}

for (const kind of KINDS) {
  onView(() => showBars(kind));
  $(`${kind}-rows`).addEventListener("click", (event) => {
    const [text] = largest[kind][event.target.closest("tr")?.sectionRowIndex] ?? [];
    if (text) {
      setView({ [kind]: view[kind] === text ? "" : text });
    }
  });
}
$("count-all").addEventListener("click", () => {
  for (const kind of KINDS.filter((each) => isPartial[each])) {
    setText($(`${kind}-note`), "Counting…");
    refresh(kind, true);
  }
});
