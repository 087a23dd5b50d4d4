// Limits how many calls are under way.
import { performance } from "node:perf_hooks";
import { Alarm } from "./timers.mjs";

// A semaphore that serves its callers in order of arrival.
export class Slots {
  #freeCount;
  /** @type {Set<() => void>} */
  #queue = new Set();
  /** @type {Set<() => void>} those of the queue that go first */
  #urgent = new Set();
  succeededAt = -Infinity; // when a task of `run` last returned

  /** @param {number} count */
  constructor(count) {
    this.#freeCount = count;
  }

  get queueLength() {
    return this.#queue.size;
  }

  /**
   * Joins the queue. The caller must release the result once, whether or not it was granted.
   * @param {() => void} onGrant
   */
  request(onGrant, isUrgent = false) {
    const grant = () => {
      this.#queue.delete(grant);
      this.#urgent.delete(grant);
      this.#freeCount--;
      slot.isGranted = true;
      onGrant();
    };
    const slot = {
      isGranted: false,
      release: () => {
        this.#urgent.delete(grant);
        if (this.#queue.delete(grant)) return;
        this.#freeCount++;
        const [grantNext] = this.#urgent.size ? this.#urgent : this.#queue;
        grantNext?.();
      },
    };
    if (isUrgent) this.#urgent.add(grant);
    if (this.#freeCount) grant();
    else this.#queue.add(grant);
    return slot;
  }

  /** @template T @param {AbortSignal} signal @param {() => Promise<T>} task */
  async run(signal, task) {
    const alarm = new Alarm(), slot = this.request(alarm.ring);
    try {
      await (slot.isGranted || alarm.sleep(signal));
      signal.throwIfAborted();
      const result = await task();
      this.succeededAt = performance.now();
      return result;
    } finally {
      slot.release();
    }
  }
}
