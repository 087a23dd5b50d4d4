// Keeps most of a crowd inside the process, since each ticket costs the cluster writes.

/** @typedef {import("./session.mjs").Session} Session */
/** @typedef {import("./types.mjs").Permit} Permit */

/**
 * @typedef {object} Member
 * @property {string} line The name of its line.
 * @property {number} holders How many such requests the cluster can grant without a release.
 * @property {(isFirst: boolean) => void} moveToFront Is called again whenever the line moves.
 */

const FRONT = 16; // so many of a line go to a node, and one more for each holder that a key admits
const HOLDERS_MAX = 64; // a key that admits more is filled in several rounds

// The waiters for the same keys stand in one line, in order of arrival, whatever their weights.
// The cluster grants such requests in order, so nobody waits here for a key that it could have.
export class Lines {
  /** @type {Map<string, Member[]>} oldest first */
  #lines = new Map();

  /** @param {Member} member must `leave` once */
  join(member) {
    const line = this.#lines.getOrInsert(member.line, []);
    if (line.push(member) <= FRONT + member.holders) arrange(line);
  }

  /** @param {Member} member */
  leave(member) {
    const line = this.#lines.get(member.line) ?? [];
    line.splice(line.indexOf(member), 1);
    if (line.length) arrange(line);
    else this.#lines.delete(member.line);
  }
}

/** @param {Member[]} line */
function arrange(line) {
  for (const [index, member] of line.entries()) {
    if (index >= FRONT + member.holders) return;
    member.moveToFront(index === 0);
  }
}

/**
 * Returns a request's `line` and `holders`. It accepts invalid permits, which a node then reports.
 * @param {Session} session @param {readonly Permit[]} [permits]
 */
export function lineOf({ names, label }, permits) {
  /** @type {Permit[]} */
  const named = Array.isArray(permits) ? permits.map(Object) : [];
  const keys = new Set([label, ...named.map(({ key }) => key)]);
  const isSemaphore = names.key !== label; // nobody else wants the key of its lease
  const holders = isSemaphore ? Math.min(...named.map(holdersOf), HOLDERS_MAX) : 1;
  return { line: JSON.stringify([...keys].sort()), holders };
}

/** @param {Permit} permit */
function holdersOf({ exclusive, limit = Infinity, weight = 1 }) {
  const count = Math.floor(limit / weight);
  return count > 1 && !exclusive ? count : 1;
}
