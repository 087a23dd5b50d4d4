// The holders of the semaphores that a search names. A listed lease does not name its permits, so
// the node's search for leases cannot find these.
import { ask, idOfKey, matches, route, wordsOf } from "./common.js";

const SEMAPHORES_MAX = 10; // each takes a request
const PAGES_MAX = 20; // of the search for them
const SHARES_MAX = 500; // of one reply, which then costs as much as a page of a search

// Returns the semaphores that any word names, since the other words may name a holder. Those whose
// key has the most words come first.
async function findSemaphores(q, namespace) {
  const found = new Map();
  let requests = 0;
  let hasMore = false;
  for (const words of new Set([q, ...wordsOf(q)])) {
    let cursor = {};
    for (let count = 0; cursor && count <= SEMAPHORES_MAX && requests < PAGES_MAX; requests++) {
      const reply = await ask(route("api/queues", { q: words, namespace, ...cursor }));
      const held = reply.queues.filter((queue) => Number(queue.holders) > 0);
      held.forEach((queue) => found.set(idOfKey(queue), queue));
      count += held.length;
      cursor = reply.next;
    }
    hasMore ||= Boolean(cursor);
  }
  const score = ({ key }) => wordsOf(q).filter((word) => matches(word, key)).length;
  const semaphores = [...found.values()].sort((a, b) => score(b) - score(a));
  return { semaphores, requests, hasMore: hasMore || semaphores.length > SEMAPHORES_MAX };
}

// Returns the holders as leases without a TTL, the cost of that in requests, and whether there are
// more holders.
export async function findHolders({ q, state, owner, namespace }) {
  const found = await findSemaphores(q, namespace);
  let { requests, hasMore } = found;
  const holders = [];
  for (const { ns, key } of found.semaphores.slice(0, SEMAPHORES_MAX)) {
    const { shares, holding } = await ask(route("api/shares", { ns, key }));
    const held = shares.filter((share) => !share.waits);
    holders.push(...held.map((share) => ({ ...share, ns, permit: key, held_ms: share.for_ms })));
    hasMore ||= held.length < Number(holding);
    requests += shares.length / SHARES_MAX;
  }
  const passes = (lease) => (!state || lease.state === state) && (!owner || lease.owner === owner)
    && matches(q, lease.ns, lease.permit, lease.key, lease.owner);
  const byLease = new Map(holders.filter(passes).map((lease) => [idOfKey(lease), lease]));
  return { holders: [...byLease.values()], requests, hasMore };
}
