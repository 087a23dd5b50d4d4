// Passes an abort on. AbortSignal.any would keep finished work in memory on Node 18 and 20.

/** @type {WeakMap<AbortSignal, Set<AbortController>>} */
const followersBySignal = new WeakMap();

/**
 * Aborts the controller with the signal, until the returned function is called.
 * All followers share one listener, because Node warns of more than ten.
 * @param {AbortSignal | undefined} signal @param {AbortController} controller
 * @returns {() => void}
 */
export function forwardAbort(signal, controller) {
  if (signal?.aborted) controller.abort(signal.reason);
  if (!signal || signal.aborted) return () => {};
  const followers = followersBySignal.get(signal) ?? listenTo(signal);
  followers.add(controller);
  return () => followers.delete(controller);
}

/** @param {AbortSignal} signal */
function listenTo(signal) {
  /** @type {Set<AbortController>} */
  const followers = new Set();
  signal.addEventListener("abort", () => followers.forEach((each) => each.abort(signal.reason)));
  followersBySignal.set(signal, followers);
  return followers;
}
