// Orders the waiters of one client that ask for the same thing.
import { performance } from "node:perf_hooks";

/** @typedef {import("./reply.mjs").Reply} Reply */
/** @typedef {{ index: number, place: number, wake: () => void, firstSince: number }} Member */

// The cluster grants equal requests in the order of their tickets, so only the first of a line
// needs to look for its turn. A reply names no ticket, but the refusal that drew it has a position.
export class Lines {
  /** @type {Map<string, Member[]>} oldest ticket first */
  #lines = new Map();

  /**
   * The caller must `leave`, and may do so twice.
   * @param {string} name @param {Reply} refusal the waiter's first
   * @param {() => void} wake is called when a waiter ahead has left, and few or none remain
   * @param {number} width how many at the front to wake, since permits may admit several at once
   */
  join(name, refusal, wake, width) {
    const line = this.#lines.get(name) ?? [];
    const index = Number(refusal.index), place = Number(refusal.place);
    const member = { index, place, wake, firstSince: -Infinity };
    line.push(member);
    line.sort((a, b) => a.index - b.index || a.place - b.place);
    this.#lines.set(name, line);
    return {
      isBehind: () => line.indexOf(member) > 0,
      msAsFirst: () => performance.now() - member.firstSince,
      leave: () => {
        const at = line.indexOf(member);
        if (at < 0) return;
        line.splice(at, 1);
        if (!line.length) this.#lines.delete(name);
        else if (at === 0) line[0].firstSince = performance.now();
        for (const next of line.slice(at, width)) next.wake();
      },
    };
  }
}
