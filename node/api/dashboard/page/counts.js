// Leases by namespace and by owner. A row narrows the table of leases to that name. The node has
// counters for namespaces, but must read leases to count owners, so in a large table the page
// counts only the first ones until it is asked for all.
import { $, ask, clockTime, exact, html, name, ownerName, plural, route, setText, showRows }
  from "./common.js";
import { onView, setView, view } from "./view.js";

const ROWS_MAX = 50;
const REFRESH_MS = 2000;
const REFRESH_MS_PER_LEASE = 0.5; // so that an open page reads at most 2,000 leases a second
const UNASKED_LEASES_MAX = 30000;
const UNASKED_REQUESTS_MAX = 8;

const largest = { namespace: [], owner: [] }; // [name, leases], the largest first
let run = 0; // a count ends when a later one has begun
let refreshAt = 0;

// Adds up the parts that the node sends.
async function count(kind, own, wantsAll) {
  const sums = new Map();
  let [cursor, examined] = [{}, 0];
  for (let requests = 0; cursor && own === run; requests++) {
    if (!wantsAll && (examined >= UNASKED_LEASES_MAX || requests === UNASKED_REQUESTS_MAX)) {
      break;
    }
    const reply = await ask(route(`api/${kind}s`, cursor));
    for (const [text, leases] of Object.entries(reply.counts)) {
      sums.set(text, (sums.get(text) ?? 0) + leases);
    }
    [cursor, examined] = [reply.next, examined + Number(reply.examined)];
  }
  return { sums, examined, isWhole: !cursor };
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

function show(kind, { sums, isWhole }, ...notes) {
  largest[kind] = [...sums].sort((a, b) => b[1] - a[1]).slice(0, ROWS_MAX);
  showBars(kind);
  const total = `${isWhole ? "" : "at least "}${plural(sums.size, kind)}`;
  setText($(`${kind}-note`), [total, sums.size > ROWS_MAX && `the largest ${ROWS_MAX}`, ...notes]
    .filter(Boolean).join(" · "));
}

async function refresh(wantsAll) {
  const own = ++run;
  refreshAt = Infinity;
  try {
    const namespaces = await count("namespace", own, wantsAll);
    const owners = await count("owner", own, wantsAll);
    if (own !== run) {
      return;
    }
    show("namespace", namespaces);
    show("owner", owners,
      !owners.isWhole && `only the first ${plural(owners.examined, "lease")} are counted`,
      wantsAll && `as of ${clockTime(Date.now())}`,
      [...namespaces.sums.keys()].some((ns) => ns.startsWith("redis:")) && "without Redis locks");
    $("counts").hidden &&= namespaces.sums.size === 0;
    $("count-all").hidden = namespaces.isWhole && owners.isWhole && !wantsAll;
    setText($("count-all"), wantsAll ? "Count again" : "Count all");
    refreshAt = wantsAll ? Infinity
      : Date.now() + REFRESH_MS + owners.examined * REFRESH_MS_PER_LEASE;
  } catch (error) {
    if (own === run) {
      setText($("owner-note"), `Cannot count: ${error.message}.`);
      refreshAt = Date.now() + REFRESH_MS;
    }
  }
}

export function refreshCounts({ status }) {
  if (status.cluster_id && Date.now() >= refreshAt) {
    refresh(false);
  }
}

for (const kind of Object.keys(largest)) {
  onView(() => showBars(kind));
  $(`${kind}-rows`).addEventListener("click", (event) => {
    const [text] = largest[kind][event.target.closest("tr")?.sectionRowIndex] ?? [];
    if (text) {
      setView({ [kind]: view[kind] === text ? "" : text });
    }
  });
}
$("count-all").addEventListener("click", () => {
  setText($("owner-note"), "Counting…");
  refresh(true);
});
