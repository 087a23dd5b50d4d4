// The holders of the semaphores that a search names. A listed lease does not name its permits, so
// the node's search for leases cannot find these.
import { ask, route } from "./common.js";

const SEMAPHORES_MAX = 10; // each takes a request
const PAGES_MAX = 20; // of the search for them
const SHARES_MAX = 500; // of one reply, which then costs as much as a page of a search

// Returns the holders as leases without a TTL, the cost of that in requests, and whether there are
// more holders.
export async function findHolders({ q, state, owner, namespace }) {
  const semaphores = [];
  let requests = 0;
  let cursor = {};
  for (; cursor && semaphores.length <= SEMAPHORES_MAX && requests < PAGES_MAX; requests++) {
    const reply = await ask(route("api/queues", { q, namespace, ...cursor }));
    semaphores.push(...reply.queues.filter((queue) => Number(queue.holders) > 0));
    cursor = reply.next;
  }
  const holders = [];
  let hasMore = Boolean(cursor) || semaphores.length > SEMAPHORES_MAX;
  for (const { ns, key } of semaphores.slice(0, SEMAPHORES_MAX)) {
    const { shares, holding } = await ask(route("api/shares", { ns, key }));
    const held = shares.filter((share) => !share.waits);
    holders.push(...held.map((share) => ({ ...share, ns, permit: key, held_ms: share.for_ms })));
    hasMore ||= held.length < Number(holding);
    requests += shares.length / SHARES_MAX;
  }
  const passes = (lease) => (!state || lease.state === state) && (!owner || lease.owner === owner);
  return { holders: holders.filter(passes), requests, hasMore };
}
