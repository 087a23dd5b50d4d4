// The dialog about one key. While it is open, it shows the key's present lease, whoever has that.
import { $, ask, duration, exact, html, plural, route, saveFocus, setChildren, setText, visible,
  withheld } from "./common.js";
import { pausedMark } from "./times.js";
import { whyFacts } from "./why.js";

const REFRESH_MS = 1000;

let shown = null; // {ns, key}; an answer is dropped when another key has been opened
let lastPermits = []; // of the last lease that the dialog has shown for this key
let refreshAt = 0;

const code = (text) => html("code", {}, visible(text));
const time = (text) => html("span", {}, text, pausedMark());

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

const leaseFacts = (lease) => ({
  "Owner": lease.hidden ? withheld() : code(lease.owner),
  "State": lease.state === "del" ? "in teardown (del)" : "held (own)",
  "Fencing token": code(lease.token),
  "TTL": lease.ttl_ms &&
    time(`${exact(lease.ttl_ms)} ms, of which ${exact(lease.left_ms)} are left`),
  "Held for": time(duration(Number(lease.held_ms))),
  "Metadata": lease.meta && opaque(lease.meta),
  "Identity": lease.identity && opaque(lease.identity),
});

const keyList = (keys) => keys.length > 0 &&
  html("span", {}, ...keys.flatMap((key, index) => [index > 0 && ", ", code(key)]));

// The state of a key without a lease. A semaphore's waiter has a key of its own, which is not
// leased before the semaphore has room.
function stateOf({ used, holding, shares }) {
  if (!used) {
    return "locked by an exclusive permit";
  }
  if (holding !== "0") {
    return `shared, with ${plural(holding, "holder")}`;
  }
  const blockers = new Set(shares.filter((share) => share.key === shown.key)
    .map((share) => share.blocked_key).filter((key) => key && key !== shown.key));
  return blockers.size > 0 ? html("span", {}, "waits for ", keyList([...blockers])) : "free";
}

function showFacts(facts) {
  setChildren($("lease-facts"), ...Object.entries({ Namespace: code(shown.ns), ...facts })
    .filter(([, value]) => value)
    .flatMap(([label, value]) => [html("dt", {}, label), html("dd", {}, value)]));
}

async function refresh() {
  const own = shown;
  refreshAt = Infinity;
  const reply = await ask(route("api/shares", { ...own, why: 1 })).catch((error) => ({ error }));
  if (own !== shown) {
    return;
  }
  refreshAt = Date.now() + REFRESH_MS;
  const { error, lease, permits, why } = reply;
  setText($("lease-error"), error ? `This may no longer be true: ${error.message}.` : "");
  if (!error) {
    lastPermits = lease ? permits : lastPermits;
    showFacts(lease ? { "Permit on": keyList(permits), ...leaseFacts(lease) }
      : { "Had a permit on": keyList(lastPermits), "State": stateOf(reply) });
    setChildren($("lease-why"), ...whyFacts(why));
  }
}

// Takes a lease, which is shown until the node answers, or only its `ns` and `key`.
export function showDetails(lease) {
  shown = { ns: lease.ns, key: lease.key };
  lastPermits = [];
  setText($("lease-key"), visible(lease.key));
  setText($("lease-error"), "");
  showFacts(lease.token && leaseFacts(lease));
  setChildren($("lease-why"));
  $("lease").addEventListener("close", saveFocus(), { once: true });
  $("lease").showModal();
  refresh();
}

export function refreshDetails() {
  if ($("lease").open && Date.now() >= refreshAt) {
    refresh();
  }
}

$("lease-close").addEventListener("click", () => $("lease").close());
