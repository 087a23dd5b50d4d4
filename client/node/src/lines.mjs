// Orders the waiters of one client that ask for the same thing.
import { performance } from "node:perf_hooks";

/**
 * @typedef {object} Member
 * @property {number} index With `place`, the position of the refusal that drew its ticket.
 * @property {number} place
 * @property {number} lapsesAt When its ticket may expire.
 * @property {boolean} mayBeEarlier An unanswered request may have drawn its ticket before that.
 * @property {boolean} mayBeLater Its ticket may have been withdrawn and drawn again since.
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
    let at = line.length;
    while (at && (line[at - 1].index - member.index || line[at - 1].place - member.place) > 0) at--;
    line.splice(at, 0, member);
    this.#lines.set(name, line);
  }

  /** @param {string} name @param {Member} member */
  leave(name, member) {
    const line = this.#lines.get(name) ?? [], at = line.indexOf(member);
    if (at >= 0) line.splice(at, 1);
    if (!line.length) this.#lines.delete(name);
  }

  /**
   * Those that a grant has passed over are not where they seem. They would otherwise stay at the
   * front, and each waiter behind them would find its turn only at its next poll.
   * @param {string} name @param {Member} granted
   */
  noteGrant(name, granted) {
    if (granted.mayBeEarlier) return;
    const line = this.#lines.get(name) ?? [];
    for (const member of line.slice(0, line.indexOf(granted))) member.mayBeLater = true;
  }

  /**
   * Tells each member how many are surely ahead of it. The lapsed ones count among themselves,
   * since they draw new tickets behind the others.
   * @param {string} name
   * @param {number} aheadMax it skips the members that have more live ones ahead
   * @param {Member} [joined] a live member, which learns that even if it is skipped
   */
  rank(name, aheadMax = Infinity, joined = undefined) {
    const now = performance.now();
    // The cluster's clock stands still while it is down. If tickets have survived that, the order
    // of their polls does not matter, and they must be renewed before they do expire.
    const abreast = now - this.keptAt < 1000 ? POLLS_MAX : 1;
    let liveCount = 0, lapsedCount = 0;
    for (const member of this.#lines.get(name) ?? []) {
      if (liveCount > aheadMax) return joined?.setRank(joined.mayBeEarlier ? 0 : liveCount, false);
      if (member === joined) joined = undefined;
      if (now > member.lapsesAt) {
        member.setRank(Math.floor(lapsedCount++ / abreast), true);
      } else {
        member.setRank(member.mayBeEarlier ? 0 : liveCount, false);
        if (!member.mayBeLater) liveCount++;
      }
    }
  }
}
