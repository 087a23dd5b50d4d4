// Limits how many calls are under way.
import { clockMs } from "./clock.mjs";
import { Alarm } from "./timers.mjs";

// A semaphore that serves its callers in order of arrival.
export class Slots {
  #freeCount;
  /** @type {(() => void)[]} oldest first */
  #queue = [];
  succeededAt = -Infinity; // when a task of `run` last returned

  /** @param {number} count */
  constructor(count) {
    this.#freeCount = count;
  }

  get queueLength() {
    return this.#queue.length;
  }

  /**
   * Joins the queue. The caller must release the result once, whether or not it was granted.
   * @param {() => void} onGrant
   */
  request(onGrant) {
    const grant = () => {
      this.#freeCount--;
      slot.isGranted = true;
      onGrant();
    };
    const slot = {
      isGranted: false,
      release: () => {
        if (!slot.isGranted) return void this.#queue.splice(this.#queue.indexOf(grant), 1);
        this.#freeCount++;
        this.#queue.shift()?.();
      },
    };
    if (this.#freeCount) grant();
    else this.#queue.push(grant);
    return slot;
  }

  /** @template T @param {AbortSignal} signal @param {() => Promise<T>} task */
  async run(signal, task) {
    const alarm = new Alarm(), slot = this.request(alarm.ring);
    try {
      await (slot.isGranted || alarm.sleep(signal));
      signal.throwIfAborted();
      const result = await task();
      this.succeededAt = clockMs();
      return result;
    } finally {
      slot.release();
    }
  }
}
