// Passes an abort on. Unlike with AbortSignal.any, the link can be undone.

/** @type {WeakMap<AbortSignal, { followers: Set<AbortController>, listener: () => void }>} */
const relays = new WeakMap();

/**
 * Aborts the controller with the signal, until the returned function is called.
 * All followers share one listener, because adding one takes longer the more a signal has.
 * @param {AbortSignal | undefined} signal @param {AbortController} controller
 * @returns {() => void}
 */
export function forwardAbort(signal, controller) {
  if (signal?.aborted) controller.abort(signal.reason);
  if (!signal || signal.aborted) return () => {};
  const { followers, listener } = relays.get(signal) ?? listenTo(signal);
  followers.add(controller);
  return () => {
    if (!followers.delete(controller) || followers.size) return;
    // Node keeps a signal of AbortSignal.any or AbortSignal.timeout alive while it has a listener.
    signal.removeEventListener("abort", listener);
    relays.delete(signal);
  };
}

/** @param {AbortSignal} signal */
function listenTo(signal) {
  /** @type {Set<AbortController>} */
  const followers = new Set();
  const listener = () => followers.forEach((each) => each.abort(signal.reason));
  signal.addEventListener("abort", listener);
  relays.set(signal, { followers, listener });
  return { followers, listener };
}
