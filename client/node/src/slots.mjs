// Limits how many calls are under way.
import { performance } from "node:perf_hooks";
import { after, clearTimeout } from "./timers.mjs";

// A semaphore that serves its callers in order of arrival.
export class Slots {
  #freeCount;
  /** @type {Set<() => void>} */
  #queue = new Set();
  succeededAt = -Infinity; // when a task of `run` last returned

  /** @param {number} count */
  constructor(count) {
    this.#freeCount = count;
  }

  get queueLength() {
    return this.#queue.size;
  }

  // Joins the queue. The caller must release the result, whether or not it was granted.
  request() {
    let wake = () => {};
    const grant = () => {
      this.#queue.delete(grant);
      this.#freeCount--;
      slot.isGranted = true;
      wake();
    };
    const slot = {
      isGranted: false,
      wait: async (/** @type {AbortSignal} */ signal, ms = Infinity) => {
        if (!slot.isGranted && !signal.aborted) {
          const woken = new Promise((resolve) => (wake = () => resolve(null)));
          const timer = after(ms, wake);
          signal.addEventListener("abort", wake);
          await woken;
          signal.removeEventListener("abort", wake);
          clearTimeout(timer);
        }
        signal.throwIfAborted();
      },
      wake: () => wake(), // ends a `wait` early
      release: () => {
        if (this.#queue.delete(grant)) return;
        this.#freeCount++;
        const [grantNext] = this.#queue;
        grantNext?.();
      },
    };
    if (this.#freeCount) grant();
    else this.#queue.add(grant);
    return slot;
  }

  /**
   * @template T @param {AbortSignal} signal @param {() => Promise<T>} task
   * @param {{ ms: number, result: () => T | undefined }} [fallback] may replace a task that has
   *   queued for `ms`
   */
  async run(signal, task, fallback) {
    const slot = this.request();
    try {
      await slot.wait(signal, fallback?.ms);
      const substitute = slot.isGranted ? undefined : fallback?.result();
      if (substitute) return substitute;
      await slot.wait(signal);
      const result = await task();
      this.succeededAt = performance.now();
      return result;
    } finally {
      slot.release();
    }
  }
}
