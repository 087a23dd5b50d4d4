// The table of leases. The node examines a bounded part of its table for each request, so a search
// asks again until it has a page. Only a page that took one request refreshes by itself.
import { $, ask, duration, exact, html, name, plural, route, setChildren, setPressed, setText,
  visible } from "./common.js";

const PAGE = 25;
const REFRESH_MS = 1000;
const TYPING_MS = 150;

let state = "";
let starts = [{}]; // where each page up to the shown one begins
let nextStart = null;
let leases = [];
let run = 0; // a search ends when a later one has begun
let refreshAt = 0;
let typing = 0;

const idOf = (lease) => `${lease.ns} ${lease.key}`;
const withheld = () => html("span", {
  class: "withheld",
  title: "The value of a Redis lock is its holder's secret. The node does not send it.",
}, "value hidden");

function cells(lease) {
  const share = Math.min(1, lease.left_ms / lease.ttl_ms).toFixed(2);
  return [
    html("td", { class: "key" }, html("div", {},
      html("button", { type: "button" }, name(lease.key)),
      lease.state === "del" && html("span", { class: "tag teardown" }, "teardown"))),
    html("td", { class: "ns" }, name(lease.ns)),
    html("td", { class: "owner" }, lease.hidden ? withheld() : name(lease.owner)),
    html("td", { class: "token" }, lease.token),
    html("td", { class: "left" },
      html("progress", { value: share, class: share < 0.25 ? "low" : "", "aria-hidden": true }),
      duration(Number(lease.left_ms))),
    html("td", { class: "held number" }, duration(Number(lease.held_ms))),
  ];
}

// A lease keeps its row, and with it the keyboard's focus.
function showRows() {
  const body = $("lease-rows");
  const wanted = new Set(leases.map(idOf));
  [...body.rows].filter((row) => !wanted.has(row.dataset.id)).forEach((row) => row.remove());
  leases.forEach((lease, index) => {
    if (body.rows[index]?.dataset.id !== idOf(lease)) {
      body.insertRow(index).dataset.id = idOf(lease);
    }
    setChildren(body.rows[index], ...cells(lease));
  });
}

function show(note, title, ...hint) {
  showRows();
  $("lease-table").hidden = leases.length === 0;
  $("leases-empty").hidden = leases.length > 0;
  setChildren($("leases-empty"), html("strong", {}, title), ...hint);
  setText($("lease-note"), note);
  $("previous").setAttribute("aria-disabled", starts.length === 1);
  $("next").setAttribute("aria-disabled", !nextStart);
}

function showResult(query, note) {
  const first = (starts.length - 1) * PAGE;
  const range = leases.length > 0 && `${exact(first + 1)}–${exact(first + leases.length)}`;
  const count = first === 0 && !nextStart && plural(leases.length, "lease");
  const text = [range && (count || range), note].filter(Boolean).join(" · ");
  if (first > 0) {
    show(text, "No more leases");
  } else if (query || state) {
    show(text, "No lease matches",
      html("span", {}, "Each word must stand in the key, the owner or the namespace."));
  } else {
    show(text, "No leases yet", html("span", {}, "The first one takes a single command:"),
      html("code", {}, "tenure claim box-1 --owner gateway-a --ttl 5m"));
  }
}

async function search() {
  const own = ++run;
  const query = $("search").value.trim();
  const found = [];
  let cursor = starts.at(-1);
  let examined = 0;
  let requests = 0;
  refreshAt = Infinity;
  while (cursor && found.length <= PAGE) { // one more tells whether there is a next page
    if (requests++ > 0 && query) {
      [leases, nextStart] = [[...found], null];
      show(`Searching: ${plural(examined, "lease")} so far`, "Searching…");
    }
    const limit = PAGE + 1 - found.length;
    const reply = await Promise.resolve()
      .then(() => ask(route("api/leases", { q: query, state, limit, ...cursor })))
      .catch((error) => ({ error }));
    if (own !== run) {
      return;
    }
    if (reply.error) {
      [leases, nextStart, refreshAt] = [[], null, Date.now() + REFRESH_MS];
      show("", "Cannot list the leases", html("span", {}, `Reason: ${reply.error.message}.`));
      return;
    }
    found.push(...reply.leases);
    examined += Number(reply.examined);
    cursor = reply.next;
  }
  leases = found.slice(0, PAGE);
  nextStart = found.length > PAGE ? { ns: leases.at(-1).ns, after: leases.at(-1).key } : null;
  refreshAt = requests === 1 ? Date.now() + REFRESH_MS : Infinity;
  showResult(query, requests > 1 &&
    `searched ${plural(examined, "lease")}; Enter in the search field repeats it`);
}

export function refreshLeases() {
  if (Date.now() >= refreshAt) {
    search();
  }
}

function searchAnew() {
  clearTimeout(typing);
  starts = [{}];
  search();
}

// Text where the bytes are UTF-8, else hexadecimal.
function opaque(hex) {
  const pairs = hex.match(/../g);
  try {
    const bytes = Uint8Array.from(pairs, (pair) => parseInt(pair, 16));
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    return html("pre", {}, visible(decoder.decode(bytes)));
  } catch {
    return html("pre", {}, html("small", {}, `${plural(pairs.length, "byte")}, in hexadecimal`),
      pairs.join(" "));
  }
}

function showDetails(lease) {
  const code = (text) => html("code", {}, visible(text));
  const facts = {
    "Namespace": code(lease.ns),
    "Owner": lease.hidden ? withheld() : code(lease.owner),
    "State": lease.state === "del" ? "in teardown (del)" : "held (own)",
    "Fencing token": code(lease.token),
    "TTL": `${exact(lease.ttl_ms)} ms, of which ${exact(lease.left_ms)} were left`,
    "Held for": duration(Number(lease.held_ms)),
    "Metadata": lease.meta && opaque(lease.meta),
    "Identity": lease.identity && opaque(lease.identity),
  };
  setText($("lease-key"), visible(lease.key));
  setChildren($("lease-facts"), ...Object.entries(facts).filter(([, value]) => value)
    .flatMap(([label, value]) => [html("dt", {}, label), html("dd", {}, value)]));
  $("lease").showModal();
}

$("search").addEventListener("input", () => {
  clearTimeout(typing);
  [starts, refreshAt] = [[{}], Infinity];
  typing = setTimeout(searchAnew, TYPING_MS);
});
$("search").addEventListener("keydown", (event) => event.key === "Enter" && searchAnew());
for (const button of $("states").children) {
  button.addEventListener("click", () => {
    state = button.value;
    [...$("states").children].forEach((other) => setPressed(other, other === button));
    searchAnew();
  });
}
$("previous").addEventListener("click", () => {
  if (starts.length > 1) {
    starts.pop();
    search();
  }
});
$("next").addEventListener("click", () => {
  if (nextStart) {
    starts.push(nextStart);
    nextStart = null;
    search();
  }
});
$("lease-rows").addEventListener("click", (event) => {
  const row = event.target.closest("tr");
  if (row && (event.target.closest("button") || getSelection().isCollapsed)) {
    showDetails(leases[row.sectionRowIndex]);
  }
});
$("lease-close").addEventListener("click", () => $("lease").close());
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && event.target !== $("search") && !$("lease").open) {
    event.preventDefault();
    $("search").focus();
  }
});
