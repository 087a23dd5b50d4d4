// Combines abort signals.

/** @param {AbortSignal} a @param {AbortSignal} [b] @returns {AbortSignal} */
export function either(a, b) {
  return b ? /** @type {any} Node 18's types lack it */ (AbortSignal).any([b, a]) : a;
}
