// The node's event stream, shared by all tabs of a browser. A browser opens at most six connections
// to one host, so six streams would leave none for the polls. The oldest tab keeps the stream and
// relays its events. Another tab takes over when that one closes or falls silent.
import { route } from "./common.js";

const SILENCE_MS_MAX = 2500; // a tab in the background polls, and so relays, once a second
const TAB = Date.now() + Math.random(); // the lower number keeps its stream

const channel = new BroadcastChannel(route("api/events").pathname);
let handlers = {};
let isWanted = false;
let source = null;
let state = null; // the last `state` event of this tab's own stream
let relayedAt = -Infinity;

// `changes` and `state` get the node's events of those names; `closed` says that none will come.
export function listen(newHandlers) {
  handlers = newHandlers;
}

const relay = (type, body) => channel.postMessage({ tab: TAB, type, body });
const relayState = () => relay(state ? "state" : "opening", state);

function dropSource() {
  source?.close();
  [source, state] = [null, null];
}

function close() {
  if (source) {
    relay("closed");
  }
  dropSource();
  handlers.closed();
}

function open() {
  if (relayedAt > -Infinity) {
    handlers.closed(); // changes may have been missed during the silence
  }
  source = new EventSource(route("api/events"));
  for (const type of ["changes", "state"]) {
    source.addEventListener(type, (event) => {
      const body = JSON.parse(event.data);
      state = type === "state" ? body : state;
      relay(type, body);
      handlers[type](body);
    });
  }
  source.addEventListener("error", close);
}

// Called after each poll, which is also what opens a broken stream again.
export function setStreamWanted(wanted) {
  isWanted = wanted;
  if (!wanted) {
    close();
  } else if (!source && performance.now() - relayedAt > SILENCE_MS_MAX) {
    open();
  }
  if (source) {
    relayState();
  }
}

channel.addEventListener("message", ({ data: { tab, type, body } }) => {
  if (source && (tab > TAB || type === "closed")) {
    relayState(); // which makes a younger tab drop its stream
  } else if (isWanted) {
    dropSource();
    relayedAt = type === "closed" ? -Infinity : performance.now();
    handlers[type]?.(body);
  }
});

addEventListener("pagehide", close);
