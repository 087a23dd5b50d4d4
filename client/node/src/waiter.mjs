// Decides when a call asks for its key, and whether it then waits at a node or polls.
import { clockMs } from "./clock.mjs";
import { lineOf } from "./lines.mjs";
import { Alarm, jitter, sleep } from "./timers.mjs";

/** @typedef {import("./lines.mjs").Lines} Lines */
/** @typedef {import("./session.mjs").Session} Session */
/** @typedef {import("./slots.mjs").Slots} Slots */
/** @typedef {import("./types.mjs").HoldOptions} HoldOptions */

// A waiter either waits at a node with a ticket, or in its line with none. The node withdraws a
// ticket when the wait's connection closes, so a process that ends leaves none behind.
//
// A waiter at the front of its line goes to a node once it has a slot. Only the first of a line
// polls until then, since the waiters that have the slots may be after other keys and never leave.
// The first waiters have slots of their own, so that a few long lines do not make all others poll.
export class Waiter {
  #lines; #slots; #roundMs; #until;
  #alarm = new Alarm();
  /** @type {ReturnType<Slots["request"]> | undefined} */
  #wait;
  /** @type {ReturnType<Slots["request"]> | undefined} */
  #poll;
  #isFirst = false;
  #movedUpAt = -Infinity; // when it became the first, unless it was that from the start
  #pollAt = 0;
  #mayWaitAt = 0;
  line; holders;

  /**
   * Joins the line. The caller must `leave`.
   * @param {Lines} lines @param {Record<"first" | "follower" | "poll", Slots>} slots
   * @param {Session} session
   * @param {Pick<HoldOptions, "permits"> & { ttlMs: number, until: number }} request
   */
  constructor(lines, slots, session, { permits, ttlMs, until }) {
    const { line, holders } = lineOf(session, permits);
    this.line = line;
    this.holders = holders;
    this.#lines = lines;
    this.#slots = slots;
    // The waits are short, so that a silent node is noticed while the ticket still lives. Nor does
    // a node renew a ticket during so short a wait, so those of a dead host expire.
    this.#roundMs = Math.min(ttlMs / 4, 2500);
    this.#until = until;
    lines.join(this);
  }

  get hasSlot() {
    return Boolean(this.#wait?.isGranted);
  }

  /**
   * Returns the wait_ms of the next call when that is due: 1 for a poll, and 0 if the time is over.
   * @param {AbortSignal} signal
   */
  async nextTurn(signal) {
    for (;;) {
      signal.throwIfAborted();
      const now = clockMs(), restMs = this.#until - now;
      if (restMs <= 0) return 0;
      if (this.hasSlot) return this.#beginWait();
      // A free key needs no slot, so the first of a line asks for one only after a refusal.
      if (this.#isFirst && !this.#wait) return 1;
      const pauseMs = this.#isFirst ? this.#pollAt - now : Infinity;
      if (pauseMs <= 0) this.#poll ??= this.#slots.poll.request(this.#alarm.ring);
      if (this.#poll?.isGranted) return 1;
      await this.#alarm.sleep(signal, pauseMs > 0 ? Math.min(pauseMs, restMs) : restMs);
    }
  }

  /** @param {number} aheadCount how many older tickets wait for the key that had no room */
  noteRefusal(aheadCount = 0) {
    const now = clockMs(), { first } = this.#slots;
    this.#poll = void this.#poll?.release();
    this.#wait ??= first.request(this.#alarm.ring);
    // The pause grows with the waiters that poll or are ahead, as far as the ticket allows. One
    // that has just become the first polls sooner, since most holds are short.
    const crowdMs = jitter(50 + 10 * first.queueLength) + 20 * aheadCount;
    this.#pollAt = now + Math.min(this.#roundMs, crowdMs, 10 + now - this.#movedUpAt);
  }

  /** @param {boolean} isFirst */
  moveToFront(isFirst) {
    if (!isFirst) {
      this.#wait ??= this.#slots.follower.request(this.#alarm.ring);
    } else if (!this.#isFirst) {
      this.#isFirst = true;
      if (this.#wait) this.#movedUpAt = clockMs();
      if (!this.hasSlot) this.#wait = void this.#wait?.release();
      this.#alarm.ring();
    }
  }

  leave() {
    this.#wait?.release();
    this.#poll?.release();
    this.#lines.leave(this);
  }

  // A node refuses a key that is being torn down at once, so waits begin at least 100 ms apart.
  async #beginWait() {
    this.#poll = void this.#poll?.release();
    if (clockMs() < this.#mayWaitAt) await sleep(100);
    const now = clockMs();
    this.#mayWaitAt = now + 100;
    return Math.ceil(Math.max(1, Math.min(this.#roundMs, this.#until - now)));
  }
}
