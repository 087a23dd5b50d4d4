// Asks the node for its overview twice a second, and hands it to the parts of the page.
import { $, ask, duration, html, isPressed, route, setChildren, setPressed, setText, sleep,
  visible } from "./common.js";
import { noteClusterChanges } from "./activity.js";
import { showCluster } from "./cluster.js";
import { refreshCounts } from "./counts.js";
import { refreshDetails } from "./details.js";
import { showHealth, showResting, showUnreachable } from "./health.js";
import { refreshLeases } from "./leases.js";
import { addSample } from "./plots.js";
import { refreshQueues } from "./queues.js";
import { setStreamWanted } from "./stream.js";
import { noteClock } from "./times.js";

const POLL_MS = 500;

// A forgotten tab must not keep the node busy.
const HIDDEN_MS_MAX = 120000;

function setUpTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const apply = (dark) => {
    document.documentElement.dataset.theme = dark ? "dark" : "light";
    setPressed($("theme"), dark);
  };
  // Only a choice that differs from the system's is kept. A browser may refuse storage.
  const stored = (action) => {
    try {
      return action(localStorage);
    } catch {
      return null;
    }
  };
  const follow = () => {
    const chosen = stored((storage) => storage.getItem("theme"));
    apply(chosen ? chosen === "dark" : system.matches);
  };
  $("theme").addEventListener("click", () => {
    const dark = !isPressed($("theme"));
    apply(dark);
    stored((storage) => storage.setItem("theme", dark === system.matches ? ""
      : document.documentElement.dataset.theme));
  });
  system.addEventListener("change", follow);
  follow();
}

// On a phone the plots, the cluster and the activity fill several screens, so they come last. CSS
// could move them too, but Tab and screen readers would not follow.
function setUpOrder() {
  const narrow = matchMedia("(max-width: 720px)");
  const parts = document.querySelectorAll("main > :is(.plots, .cluster, .activity)");
  const follow = () => (narrow.matches ? $("health").parentNode.append(...parts)
    : $("health").after(...parts));
  narrow.addEventListener("change", follow);
  follow();
}

function showIdentity({ status }) {
  const fact = (label, value) => value && html("span", {}, `${label} `, html("b", {}, value));
  setChildren($("identity"), fact("cluster", status.cluster_id.slice(0, 8)),
    fact("seen from", visible(status.name || status.address)));
  setText($("about"), [
    `Tenure ${status.version}`,
    status.address,
    status.tls ? "peers use TLS" : "peers use plaintext",
    `up for ${duration(Number(status.uptime_ms))}`,
    "read-only",
  ].filter(Boolean).map((part) => part.replaceAll(" ", "\u00a0")).join("  ·  "));
}

const PARTS = [showHealth, showIdentity, showCluster, addSample, noteClusterChanges, noteClock,
  refreshLeases, refreshQueues, refreshCounts, refreshDetails];

async function poll() {
  let version = null;
  let heardAt = null;
  let seenAt = Date.now();
  const rest = () => {
    showResting(heardAt);
    setStreamWanted(false);
  };
  document.addEventListener("freeze", rest); // the browser stops the timers of this tab
  for (;; await sleep(POLL_MS)) {
    seenAt = document.hidden ? seenAt : Date.now();
    if (Date.now() - seenAt > HIDDEN_MS_MAX) {
      rest();
      continue;
    }
    let overview;
    try {
      overview = await ask(route("api/overview"));
    } catch (error) {
      showUnreachable(error, heardAt);
      setStreamWanted(false);
      continue;
    }
    heardAt = Date.now();
    document.body.classList.remove("stale");
    setStreamWanted(true);
    if (version && version !== overview.status.version) {
      location.reload();
    }
    version = overview.status.version;
    for (const part of PARTS) {
      try {
        part(overview);
      } catch (error) {
        reportError(error); // a page that stopped polling would say "Healthy" for ever
      }
    }
  }
}

setUpTheme();
setUpOrder();
poll();
