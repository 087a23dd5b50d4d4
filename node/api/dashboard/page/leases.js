// The table of leases. The node examines a bounded part of its table for each request, so a search
// asks again until it has a page. The node knows only the order of namespace and key. For any
// other, the page fetches the first SORTED_MAX matches, sorts those, and says so if there are more.
import { $, ask, clockTime, duration, exact, html, idOfKey, matches, name, ownerName, plural,
  queryOf, route, setChildren, setPressed, setText, showItems, withheld } from "./common.js";
import { showDetails } from "./details.js";
import { findHolders } from "./holders.js";
import { learnPermits, permitsOf } from "./permits.js";
import { pausedMark, trackAge } from "./times.js";
import { countMatches } from "./total.js";
import { onView, setView, view } from "./view.js";

const PAGE = 25;
const SORTED_MAX = 1000;
const LIMIT_MAX = 100; // of one request
const REFRESH_MS = 1000; // for each request that the search has taken
const REFRESHED_LEASES_MAX = 32000; // a search that examines more is not repeated by itself
const TYPING_MS = 150;

const byText = new Intl.Collator("en", { numeric: true }).compare;
const ORDERS = new Map(Object.entries({
  key: (a, b) => byText(a.key, b.key),
  namespace: (a, b) => byText(a.ns, b.ns),
  owner: (a, b) => byText(a.owner ?? "", b.owner ?? ""),
  token: (a, b) => Number(BigInt(a.token) - BigInt(b.token)),
  expires: (a, b) => a.left_ms - b.left_ms,
  held: (a, b) => a.held_ms - b.held_ms,
}).flatMap(([column, order]) => [[column, order], [`-${column}`, (a, b) => order(b, a)]]));

const sortButtons = [...$("lease-table").tHead.querySelectorAll("button")];
const setReadAt = trackAge($("lease-age"));

let starts = [{}]; // where each page up to the shown one begins
let nextStart = null;
let leases = [];
let run = 0; // a search ends when a later one has begun
let refreshAt = 0;
let typing = 0;
let mayHavePermits = true;

const isFiltered = () => Boolean(view.q.trim() || view.state || view.owner || view.namespace);

function cells(lease) {
  // The semaphore that the search has matched comes first.
  const permits = [...new Set([lease.permit, ...permitsOf(lease)])].filter(Boolean).join(", ");
  const share = Math.min(1, lease.left_ms / lease.ttl_ms).toFixed(2);
  return [
    html("td", { class: "key" }, html("div", {},
      permits ? html("span", { class: "tag permit", "data-tone": "good" }, name(permits))
        : new Text(), // the button must stay the second child
      html("button", { type: "button" }, name(lease.key)),
      lease.state === "del" && html("span", { class: "tag teardown" }, "teardown"))),
    html("td", { class: "ns" }, name(lease.ns)),
    html("td", { class: "owner" }, lease.hidden ? withheld()
      : html("button", { type: "button", "aria-label": `Show only the leases of ${lease.owner}` },
        ownerName(lease.owner))),
    html("td", { class: "token" }, lease.token),
    html("td", { class: "left" },
      lease.ttl_ms &&
        html("progress", { value: share, class: share < 0.25 ? "low" : "", "aria-hidden": true }),
      duration(Number(lease.left_ms)), pausedMark()),
    html("td", { class: "held number" }, duration(Number(lease.held_ms)), pausedMark()),
  ];
}

const showLeases = () => showItems($("lease-rows"), leases, cells);

function show(note, title, ...hint) {
  learnPermits(mayHavePermits ? leases : [], showLeases);
  showLeases();
  setReadAt();
  $("lease-table").ariaBusy = null;
  $("lease-table").hidden = leases.length === 0;
  $("leases-empty").hidden = leases.length > 0;
  setChildren($("leases-empty"), html("strong", {}, title), ...hint);
  setText($("lease-note"), note);
  $("previous").setAttribute("aria-disabled", starts.length === 1);
  $("next").setAttribute("aria-disabled", !nextStart);
}

// Withdraws the answer to the earlier question, and ends its search. The rows stay, dimmed, so that
// the page does not jump and the focus lasts.
function showSearching() {
  [run, refreshAt] = [run + 1, Infinity];
  setReadAt();
  $("lease-table").ariaBusy = "true";
  setChildren($("leases-empty"), html("strong", {}, "Searching…"));
  setText($("lease-note"), "Searching…");
}

// Words the number of matches. `total` is a count that may be some seconds old, or null.
function ofTotal(total, shownCount) {
  if (!nextStart) {
    return ` of ${plural(shownCount, "lease")}`;
  }
  const count = Math.max(total?.count ?? 0, shownCount + 1);
  return total ? ` of ${total.isWhole ? "" : "at least "}${plural(count, "lease")}` : "";
}

function showResult(total, ...notes) {
  const first = (starts.length - 1) * PAGE;
  const range = leases.length > 0 &&
    `${exact(first + 1)}–${exact(first + leases.length)}${ofTotal(total, first + leases.length)}`;
  const count = first === 0 && !nextStart && plural(leases.length, "lease");
  const text = [range && (count || range), ...notes].filter(Boolean).join(" · ");
  if (first > 0) {
    show(text, "No more leases");
  } else if (isFiltered()) {
    show(text, "No lease matches", view.q.trim() &&
      html("span", {}, "Each word must stand in the key, the owner or the namespace."));
  } else {
    show(text, "No leases yet",
      html("span", { class: "if-serving" }, "The first one takes a single command:"),
      html("code", { class: "if-serving" }, "tenure claim box-1 --owner gateway-a --ttl 5m"));
  }
}

// Sets the leases of the present page from all that were found, and where the next page begins.
function choosePage(found, order) {
  const first = order ? (starts.length - 1) * PAGE : 0;
  const all = order ? found.slice(0, SORTED_MAX).sort(order) : found;
  leases = all.slice(first, first + PAGE);
  const last = leases.at(-1);
  nextStart = all.length > first + PAGE ? { ns: last.ns, after: last.key } : null;
  $("sort-warning").hidden = !order || found.length <= SORTED_MAX;
}

// The node's order. A space sorts before every character of a namespace.
function byBytes(a, b) {
  const [left, right] = [a, b].map((lease) => new TextEncoder().encode(idOfKey(lease)));
  const at = left.findIndex((byte, index) => byte !== right[index]);
  return at < 0 ? left.length - right.length : left[at] - (right[at] ?? -1);
}

// Merges the holders behind `start` into the leases that the node has found from there.
function withHolders(found, holders, start) {
  const all = new Map(found.map((lease) => [idOfKey(lease), lease]));
  for (const holder of holders) {
    if (!start.ns || byBytes(holder, { ns: start.ns, key: start.after }) > 0) {
      all.set(idOfKey(holder), { ...holder, ...all.get(idOfKey(holder)) });
    }
  }
  return [...all.values()].sort(byBytes);
}

async function search() {
  const own = ++run;
  const beganAt = Date.now();
  const { sort, ...filter } = { ...view, q: queryOf(view.q) };
  const order = ORDERS.get(sort);
  const wanted = (order ? SORTED_MAX : PAGE) + 1; // one more tells whether there are more
  const found = [];
  const start = order ? {} : starts.at(-1);
  let cursor = start;
  let examined = 0;
  let requests = 0;
  refreshAt = Infinity;
  for (; cursor && found.length < wanted; requests++) {
    if (examined >= REFRESHED_LEASES_MAX) {
      [leases, nextStart] = [order ? [] : [...found], null];
      show(`Searching: ${plural(examined, "lease")} so far`, "Searching…");
    }
    const limit = Math.min(LIMIT_MAX, wanted - found.length);
    const reply = await ask(route("api/leases", { ...filter, limit, ...cursor }))
      .catch((error) => ({ error }));
    if (own !== run) {
      return;
    }
    if (reply.error) {
      choosePage([]);
      refreshAt = Date.now() + REFRESH_MS;
      show("", "Cannot list the leases", html("span", {}, `Reason: ${reply.error.message}.`));
      return;
    }
    found.push(...reply.leases);
    examined += Number(reply.examined);
    cursor = reply.next;
  }
  const shared = filter.q && mayHavePermits
    ? await findHolders(filter).catch(() => ({ hasMore: true })) : {};
  // The node does not count the holders that match only with the name of their semaphore.
  const uncounted = (shared.holders ?? [])
    .filter((holder) => !matches(filter.q, holder.ns, holder.key, holder.owner)).length;
  const isOnePage = starts.length === 1 && found.length + uncounted <= PAGE;
  const counted = isFiltered() && !isOnePage && own === run &&
    await countMatches(filter).catch(() => null);
  const total = counted
    ? { count: counted.count + uncounted, isWhole: counted.isWhole && !shared.hasMore } : null;
  if (own !== run) {
    return;
  }
  choosePage(shared.holders ? withHolders(found, shared.holders, start) : found, order);
  requests = Math.max(requests, shared.requests ?? 0);
  const isLong = examined > REFRESHED_LEASES_MAX;
  refreshAt = isLong ? Infinity : Date.now() + REFRESH_MS * requests;
  showResult(total, shared.hasMore && "some holders of semaphores may be missing", isLong &&
    `searched ${plural(examined, "lease")}, as of ${clockTime(beganAt)}; ` +
    "Enter in the search field repeats it");
  setReadAt(beganAt);
}

function startSearch() {
  showSearching();
  search();
}

export function refreshLeases({ status }) {
  mayHavePermits = status.permits !== "0";
  if (Date.now() >= refreshAt) {
    search();
  }
}

function showControls() {
  clearTimeout(typing);
  if ($("search").value !== view.q) {
    $("search").value = view.q;
  }
  [...$("states").children].forEach((button) => setPressed(button, button.value === view.state));
  for (const { value, parentNode } of sortButtons) {
    parentNode.ariaSort = view.sort === value ? "ascending"
      : view.sort === `-${value}` ? "descending" : null;
  }
  setChildren($("filters"), ...["namespace", "owner"].map((kind) => view[kind] &&
    html("button", { type: "button", value: kind, title: "Remove this filter" },
      kind, name(view[kind]), html("span", { "aria-hidden": true }, "×"))));
}

// What has been typed counts, also if its timer has not fired yet.
const changeView = (changes) => setView({ q: $("search").value, ...changes });

setText($("sort-warning"), `Only the first ${exact(SORTED_MAX)} matches, by namespace and key, ` +
  "are sorted. Narrow the search to sort all.");
showControls();
onView(() => {
  showControls();
  starts = [{}];
  nextStart = null;
  startSearch();
});
$("search").addEventListener("input", () => {
  showSearching();
  clearTimeout(typing);
  typing = setTimeout(() => setView({ q: $("search").value }, true), TYPING_MS);
});
$("search").addEventListener("keydown", (event) => event.key === "Enter" && changeView({}));
for (const button of $("states").children) {
  button.addEventListener("click", () => changeView({ state: button.value }));
}
for (const button of sortButtons) {
  const cycle = [button.value, `-${button.value}`, ""];
  button.parentNode.addEventListener("click",
    () => changeView({ sort: cycle[(cycle.indexOf(view.sort) + 1) % cycle.length] }));
}
$("filters").addEventListener("click", (event) => {
  const button = event.target.closest("button");
  if (button) {
    changeView({ [button.value]: "" });
    if (!button.isConnected) { // the nearest control that opens no keyboard on a phone
      ($("filters").lastElementChild ?? $("states").querySelector("[aria-pressed=true]")).focus();
    }
  }
});
$("previous").addEventListener("click", () => {
  if (starts.length > 1) {
    starts.pop();
    nextStart = null;
    startSearch();
  }
});
$("next").addEventListener("click", () => {
  if (nextStart) {
    starts.push(nextStart);
    nextStart = null;
    startSearch();
  }
});
$("lease-rows").addEventListener("click", (event) => {
  const row = event.target.closest("tr");
  if (event.target.closest("td.owner button")) {
    changeView({ owner: leases[row.sectionRowIndex].owner });
  } else if (row && (event.target.closest("button") || getSelection().isCollapsed)) {
    showDetails(leases[row.sectionRowIndex]);
  }
});
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && !(event.target instanceof HTMLInputElement) && !$("lease").open) {
    event.preventDefault();
    $("search").focus();
  }
});
