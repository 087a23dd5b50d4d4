// Limits how often a client dials while nodes fail.
import { clockMs } from "./clock.mjs";
import { ANSWER_MS, backoff } from "./timers.mjs";

const DIALS_MAX = 64; // in any second after a call has failed
const URGENT_DIALS_MAX = 80; // leaves room for renewals when other calls have used up theirs

// A node may pass the probe and then fail each call, as during an election. So a probe that
// succeeds does not lift the limit on dials. Only a time without failed calls does.
export class Pace {
  /** @type {number[]} when the latest dials began, oldest first */
  #dials = [];
  #failedAt = -Infinity;
  #vainCount = 0; // of the searches since a node last answered
  searchAt = -Infinity; // the earliest start of the next search

  noteFailure() {
    this.#failedAt = clockMs();
  }

  // Callers that give up at once would otherwise start a search each.
  noteSearch() {
    this.searchAt = clockMs() + backoff(10, this.#vainCount++, 250);
  }

  noteAnswer() {
    this.#vainCount = 0;
    this.searchAt = -Infinity;
  }

  /**
   * Counts a dial and returns true, unless there have been too many.
   * @param {boolean} isUrgent
   */
  admit(isUrgent) {
    const now = clockMs();
    const oldest = this.#dials.at(isUrgent ? -URGENT_DIALS_MAX : -DIALS_MAX) ?? -Infinity;
    if (now - this.#failedAt < ANSWER_MS && now - oldest < 1000) return false;
    if (this.#dials.push(now) > URGENT_DIALS_MAX) this.#dials.shift();
    return true;
  }
}
