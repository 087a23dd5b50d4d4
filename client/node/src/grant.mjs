// Decides until when a lease is held.
import { performance } from "node:perf_hooks";
import { LeaseLost, lossMessage } from "./errors.mjs";
import { after, clearTimeout } from "./timers.mjs";

/** @typedef {import("./session.mjs").Session} Session */

// A granted lease, as far as its holder may rely on it.
export class Grant {
  #ttlMs;
  #controller = new AbortController();
  /** @type {NodeJS.Timeout | undefined} */
  #expiry;
  #tickedAt = performance.now();
  #blockedMs = 0; // for how long the event loop has stood still since the last renewal
  /** @type {AbortSignal} */
  ended = this.#controller.signal;
  renewedAt = 0; // when the last successful request was sent
  renewingSince = Infinity; // when the first renewal after that began
  isDenied = false; // a node has rejected the access token since then

  /** @param {Session} session @param {number} sent @param {number} ttlMs */
  constructor(session, sent, ttlMs) {
    this.session = session;
    this.#ttlMs = ttlMs;
    this.extend(sent);
  }

  // Work that blocks the event loop keeps the timer from firing, so the clock decides.
  isHeld = () => {
    if (performance.now() >= this.deadline) this.#expire();
    return !this.ended.aborted;
  };

  /** @param {number} sent */
  extend(sent) {
    this.renewedAt = sent;
    this.renewingSince = Infinity;
    this.isDenied = false;
    this.#blockedMs = 0;
    clearTimeout(this.#expiry);
    this.#expiry = after(this.deadline - performance.now(), () => this.#expire());
  }

  // The renewer calls this twenty times in a TTL, so a long gap shows a blocked event loop.
  tick() {
    const gapMs = performance.now() - this.#tickedAt;
    this.#tickedAt += gapMs;
    if (gapMs > this.#ttlMs / 8) this.#blockedMs += gapMs;
  }

  /** @param {string} [cause] why the lease was lost, unless its work has ended */
  end(cause) {
    clearTimeout(this.#expiry);
    this.#controller.abort(cause && new LeaseLost(lossMessage(this.session, cause), { cause }));
  }

  get deadline() {
    return this.renewedAt + this.#ttlMs * 0.99; // the cluster's clock may run 1% faster
  }

  // If no renewal began in time or could proceed, this process is at fault, and not the network.
  #expire() {
    if (this.isDenied) return this.end("denied");
    this.tick();
    if (this.#blockedMs > this.#ttlMs / 3) return this.end("paused");
    this.end(this.renewingSince < this.deadline - this.#ttlMs / 4 ? "unreachable" : "paused");
  }
}
