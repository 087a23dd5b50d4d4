// Decides when a refused call asks again, and whether it then waits at a node or polls.
import { performance } from "node:perf_hooks";
import { POLLS_MAX } from "./lines.mjs";
import { Alarm, jitter, sleep } from "./timers.mjs";

/** @typedef {import("./lines.mjs").Lines} Lines */
/** @typedef {import("./reply.mjs").Reply} Reply */
/** @typedef {import("./session.mjs").Session} Session */
/** @typedef {import("./slots.mjs").Slots} Slots */
/** @typedef {import("./types.mjs").HoldOptions} HoldOptions */

export const WAITS_MAX = 64;
const TICKET_MS_MIN = 2000, TICKET_MS_MAX = 10000; // the cluster clamps a ticket's TTL to these
const TURNS_AHEAD = 4; // a waiter goes to a node so early that it is there when its turn comes

// The front of a line waits at a node, as far as there are slots. The others poll, which keeps
// their tickets alive. Each poll is a write, so only the first of a line polls often.
//
// A waiter is lapsed when its ticket may have expired. The lapsed waiters of a line poll one after
// another, so that their new tickets have the order of the old ones. A request that an outage has
// delayed may still arrive out of turn. If its caller has finished by then, the client gives the
// resulting ticket or lease back.
export class Waiter {
  #lines; #slots; #session; #permits; #ttlMs; #ticketMs; #until;
  #width; // how many of the line the cluster may admit at once, up to POLLS_MAX
  #front; // how many of the line may wait at a node
  #since = performance.now();
  #alarm = new Alarm();
  /** @type {ReturnType<Slots["request"]> | undefined} */
  #wait;
  /** @type {ReturnType<Slots["request"]> | undefined} */
  #poll;
  #line = "";
  #rank = 0; // at most #front, so that a long line moves up cheaply
  #isLapsed = false;
  #movedAt = -Infinity; // when a waiter ahead last left
  #askedMs = 1; // the wait_ms of the last call
  #refusal = { sent: 0, at: 0, clockMs: -Infinity, unanswered: 0, jitter: 1 }; // the last one
  index = 0;
  place = 0;
  lapsesAt = Infinity;
  mayBeEarlier = false;
  mayBeLater = false;

  /**
   * The caller must `leave`.
   * @param {Lines} lines @param {Record<"wait" | "poll" | "keep", Slots>} slots
   * @param {Session} session
   * @param {Pick<HoldOptions, "permits"> & { ttlMs: number, until: number }} request
   */
  constructor(lines, slots, session, { permits, ttlMs, until }) {
    this.#lines = lines;
    this.#slots = slots;
    this.#session = session;
    this.#permits = permits;
    this.#ttlMs = ttlMs;
    this.#ticketMs = Math.min(Math.max(ttlMs, TICKET_MS_MIN), TICKET_MS_MAX);
    this.#until = until;
    const limits = permits?.map((each) => each.exclusive ? 1 : each.limit ?? Infinity) ?? [];
    const limit = limits.length ? Math.min(...limits) : 1;
    this.#width = Math.min(limit, POLLS_MAX);
    this.#front = Math.min(limit * TURNS_AHEAD, WAITS_MAX);
  }

  /**
   * Records the answer to the last call, and takes the place in a line that follows from it.
   * @param {Reply} refusal
   */
  note(refusal) {
    const now = performance.now(), { unanswered, label } = this.#session, last = this.#refusal;
    const index = Number(refusal.index), clockMs = Number(refusal.clock_ms);
    const line = JSON.stringify([refusal.outcomes[0]?.blocked?.key ?? label, this.#permits]);
    // A restore drops all tickets, and may set the index back.
    const isNew = clockMs - last.clockMs > this.#ticketMs || index < this.index;
    const isMoved = isNew || line !== this.#line, hasMissed = unanswered > last.unanswered;
    this.#refusal = { sent: refusal.sent, at: now, clockMs, unanswered, jitter: jitter(1) };
    this.lapsesAt = now - this.#askedMs + (refusal.waited_ms ?? 0) + this.#ticketMs;
    // An unanswered attempt may have drawn the ticket, or kept the old one alive. So may an earlier
    // attempt of a wait. A node also withdraws the ticket when the connection of a call fails.
    if (isNew) this.mayBeEarlier = hasMissed || this.#askedMs > 1;
    this.mayBeLater = !isNew && (this.mayBeLater || hasMissed);
    if (this.#isLapsed) this.#lines.keptAt = isNew ? -Infinity : now;
    if (isNew) Object.assign(this, { index, place: Number(refusal.place) });
    if (isMoved) this.#moveTo(line);
    if (hasMissed || this.#isLapsed) this.#lines.rank(line);
    else if (isMoved) this.#lines.rank(line, this.#front, this);
    this.#poll = void this.#poll?.release();
  }

  /**
   * Returns the wait_ms of the next call when that is due. Returns 0 if the wait ends before the
   * waiter's turn to poll, and `mayGiveUp` agrees.
   * @param {AbortSignal} signal @param {() => boolean} mayGiveUp
   */
  async nextTurn(signal, mayGiveUp) {
    // A key that is being torn down is refused at once.
    if (this.#askedMs > 1 && performance.now() - this.#refusal.sent < 100) await sleep(100);
    for (;;) {
      signal.throwIfAborted();
      this.#noticeLapse();
      this.#updateWaitSlot();
      const now = performance.now(), restMs = this.#until - now;
      if (this.#wait?.isGranted && !this.#isLapsed) {
        this.#poll = void this.#poll?.release();
        return (this.#askedMs = Math.ceil(Math.max(1, Math.min(this.#roundMs(), restMs))));
      }
      const pauseMs = Math.min(this.#pollAt() - now, restMs);
      if (pauseMs > 0) this.#poll = void this.#poll?.release();
      else this.#poll ??= this.#requestPoll();
      if (this.#poll?.isGranted) return (this.#askedMs = 1);
      if (restMs <= 0 && mayGiveUp()) return 0;
      await this.#alarm.sleep(signal, [pauseMs, restMs].find((ms) => ms > 0));
    }
  }

  // True if an outage has held up the call for so long that it would draw a ticket out of turn.
  isOutOfTurn = () => {
    this.#noticeLapse();
    const isOver = performance.now() >= this.#until;
    return this.#isLapsed && !isOver && (this.#askedMs > 1 || this.#rank >= this.#width);
  };

  /** @param {number} aheadCount @param {boolean} isLapsed */
  setRank(aheadCount, isLapsed) {
    const rank = Math.min(aheadCount, this.#front), isSameGroup = isLapsed === this.#isLapsed;
    if (isSameGroup && rank === this.#rank) return;
    if (isSameGroup && rank < this.#rank) this.#movedAt = performance.now();
    // The poll of a lapsed waiter queues again, before all others.
    if (!isSameGroup && !this.#poll?.isGranted) this.#poll = void this.#poll?.release();
    if (!isSameGroup || rank < this.#front) this.#alarm.ring();
    this.#rank = rank;
    this.#isLapsed = isLapsed;
    this.#updateWaitSlot();
  }

  /**
   * The line moves up first, so that its next waiter can get this one's slot.
   * @param {boolean} isGranted
   */
  leave(isGranted) {
    if (isGranted) this.#lines.noteGrant(this.#line, this);
    this.#lines.leave(this.#line, this);
    this.#moveUp(this.#line);
    this.#wait?.release();
    this.#poll?.release();
  }

  // The slots go to the oldest waiters of all lines, however late they have reached the front.
  #updateWaitSlot() {
    const { wait } = this.#slots;
    if (this.#rank >= this.#front) this.#wait = void this.#wait?.release();
    else if (!this.#isLapsed) this.#wait ??= wait.request(this.#alarm.ring, this.#since);
  }

  // Those behind the front only keep their tickets alive. They are many, so on a slow link they
  // need more slots than those that look for their turn.
  #requestPoll() {
    const { poll, keep } = this.#slots, { ring } = this.#alarm;
    if (this.#isLapsed) return poll.request(ring, -Infinity);
    return (this.#rank < this.#front ? poll : keep).request(ring);
  }

  /** @param {string} line */
  #moveTo(line) {
    const left = this.#line;
    this.#lines.leave(left, this);
    this.#lines.join((this.#line = line), this);
    if (left !== line) this.#moveUp(left);
  }

  // The next lapsed waiter may be anywhere in the line. A live one makes room only at the front.
  /** @param {string} left */
  #moveUp(left) {
    this.#lines.rank(left, this.#isLapsed ? Infinity : this.#front);
  }

  #noticeLapse() {
    if (!this.#isLapsed && performance.now() > this.lapsesAt) this.#lines.rank(this.#line);
  }

  // The waits are short, so that a silent node is noticed while the ticket still lives.
  #roundMs() {
    return Math.min(this.#ttlMs / 4, 2500);
  }

  #pollAt() {
    const { at, jitter: share } = this.#refusal, isNext = this.#rank < this.#width;
    if (this.#isLapsed) return isNext ? at : Infinity;
    if (isNext && this.#movedAt > at) return at;
    if (this.#rank > 0) return at + this.#roundMs();
    // A waiter that has just become the first polls sooner, since most holds are short.
    const crowdMs = 50 + 10 * this.#slots.wait.queueLength;
    return at + share * Math.min(this.#roundMs(), crowdMs, 10 + at - this.#movedAt);
  }
}
