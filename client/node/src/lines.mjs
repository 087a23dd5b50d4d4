// Orders the waiters of one client that ask for the same thing.
import { performance } from "node:perf_hooks";

/**
 * @typedef {object} Member
 * @property {number} index With `place`, the position of the refusal that drew its ticket.
 * @property {number} place
 * @property {number} lapsesAt When its ticket may expire.
 * @property {boolean} isUnsure Its ticket may have been drawn at another position.
 * @property {(rank: number, isLapsed: boolean) => void} setRank
 */

export const POLLS_MAX = 8;

// The cluster grants equal requests in the order of their tickets, so only the front of a line
// needs to look for its turn. A reply names no ticket, but the refusal that drew it has a position.
export class Lines {
  /** @type {Map<string, Member[]>} oldest ticket first */
  #lines = new Map();
  keptAt = -Infinity; // when a lapsed member found its ticket alive, unless the next did not

  /** @param {string} name @param {Member} member must `leave` before its position changes */
  join(name, member) {
    const line = this.#lines.get(name) ?? [];
    line.push(member);
    line.sort((a, b) => a.index - b.index || a.place - b.place);
    this.#lines.set(name, line);
  }

  /** @param {string} name @param {Member} member */
  leave(name, member) {
    const line = this.#lines.get(name)?.filter((each) => each !== member);
    if (line?.length) this.#lines.set(name, line);
    else this.#lines.delete(name);
  }

  /**
   * Tells each member how many are ahead of it. The lapsed ones count among themselves, since they
   * draw new tickets behind the others. An unsure one may be the first, and is ahead of nobody.
   * @param {string} name
   */
  rank(name) {
    const now = performance.now();
    // The cluster's clock stands still while it is down. If tickets have survived that, the order
    // of their polls does not matter, and they must be renewed before they do expire.
    const abreast = now - this.keptAt < 1000 ? POLLS_MAX : 1;
    let liveCount = 0, lapsedCount = 0;
    for (const member of this.#lines.get(name) ?? []) {
      if (now > member.lapsesAt) member.setRank(Math.floor(lapsedCount++ / abreast), true);
      else member.setRank(member.isUnsure ? 0 : liveCount++, false);
    }
  }
}
