// Time limits, pauses and timers.
import * as timers from "node:timers";
import * as timerPromises from "node:timers/promises";

// Leases run in real time, so the client keeps the real timers when a program's tests fake them.
export const { setTimeout, clearTimeout, setInterval, clearInterval } = timers;
export const sleep = timerPromises.setTimeout;

export const ANSWER_MS = 5000; // for a release, and for the call that is under way when a wait ends
export const ATTEMPT_MS = 10000; // for a node to finish a request or a handshake

/** @param {number} ms */
export function jitter(ms) {
  return ms * (1 + Math.random()) / 2;
}

/** @param {number} firstMs @param {number} count of earlier pauses @param {number} maxMs */
export function backoff(firstMs, count, maxMs) {
  return jitter(Math.min(firstMs * 2 ** count, maxMs));
}

/**
 * Like setTimeout, but a time beyond its range of 24 days means never, and not at once.
 * @param {number} ms @param {() => void} callback
 */
export function after(ms, callback) {
  return ms < 2 ** 31 ? setTimeout(callback, Math.max(ms, 0)) : undefined;
}

/**
 * Waits for a task, but no longer than `ms`. The task goes on.
 * @param {number} ms @param {Promise<unknown>} task
 */
export async function waitAtMost(ms, task) {
  const timeout = Promise.withResolvers(), timer = after(ms, () => timeout.resolve(null));
  await Promise.race([task, timeout.promise]);
  clearTimeout(timer);
}

// A sleep that others can end early.
export class Alarm {
  #wake = () => {};
  ring = () => this.#wake(); // does nothing while nobody sleeps

  /** @param {AbortSignal} signal ends the sleep too, without an error */
  async sleep(signal, ms = Infinity) {
    if (signal.aborted) return;
    const timer = after(ms, this.ring);
    signal.addEventListener("abort", this.ring);
    await new Promise((resolve) => (this.#wake = () => resolve(null)));
    signal.removeEventListener("abort", this.ring);
    clearTimeout(timer);
  }
}
