// How many leases pass a filter. The node must read leases to count them, so a count is bounded,
// and is reused for a while.
import { ask, route } from "./common.js";

const LEASES_MAX = 30000;
const REQUESTS_MAX = 8;
const REUSED_MS_PER_LEASE = 0.5; // so that an open page reads at most 2,000 leases a second

let last = {};

// Returns `count`, and `isWhole`, which is false if there may be more.
export async function countMatches(filter) {
  const id = JSON.stringify(filter);
  if (last.id === id && Date.now() < last.until) {
    return last;
  }
  let [cursor, count, examined] = [{}, 0, 0];
  for (let requests = 0; cursor && examined < LEASES_MAX && requests < REQUESTS_MAX; requests++) {
    const reply = await ask(route("api/leases", { ...filter, count: 1, ...cursor }));
    count += Number(reply.matched);
    examined += Number(reply.examined);
    cursor = reply.next;
  }
  last = { id, count, isWhole: !cursor, until: Date.now() + examined * REUSED_MS_PER_LEASE };
  return last;
}
