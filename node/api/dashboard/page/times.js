// Times that stand still must not look live: those of a cluster that commits nothing, and all of a
// result that the page has not read again.
import { duration, html, setText } from "./common.js";

const FRESH_MS = 3000; // a result that is refreshed each second stays younger
const TICK_MS = 500;

let isPaused = false;

// The cluster's clock advances at a node only with the log. Two diagnoses stop the node's own
// writes, and not the log.
export function noteClock({ status }) {
  isPaused = !status.write && !["behind", "writes_stalled"].includes(status.diagnosis);
}

// What follows a time on the cluster's clock.
export const pausedMark = () => isPaused && html("small", {
  class: "paused",
  title: "The cluster's clock stands still at this node. If other nodes serve, it runs there.",
}, " paused");

// Keeps the age of a result in `element`, unless it is fresh. Returns a function that takes the
// time at which the shown result was read, or nothing if none is shown.
export function trackAge(element) {
  let readAt;
  const show = () => {
    const ageMs = Date.now() - (readAt ?? Infinity);
    setText(element, ageMs >= FRESH_MS ? `as of ${duration(ageMs - ageMs % 1000)} ago` : "");
  };
  setInterval(show, TICK_MS);
  return (at) => {
    readAt = at;
    show();
  };
}
