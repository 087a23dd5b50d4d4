// The semaphores on which the shown leases have permits. A listed lease does not name them, so the
// page asks about one lease after the other, and reuses each answer for a while.
import { ask, idOfKey, route } from "./common.js";

const REUSED_MS = 10000;

const known = new Map(); // by key: the lease's token, its permits' keys, and the answer's time
let run = 0; // asking ends when other leases are shown

function answerFor(lease) {
  const answer = known.get(idOfKey(lease));
  return answer?.token === lease.token ? answer : null;
}

export const permitsOf = (lease) => answerFor(lease)?.permits ?? [];

// Forgets all other leases, and calls `onLearned` whenever permitsOf() has news.
export async function learnPermits(leases, onLearned) {
  const own = ++run;
  const ids = new Set(leases.map(idOfKey));
  [...known.keys()].filter((id) => !ids.has(id)).forEach((id) => known.delete(id));
  const askedAt = (lease) => answerFor(lease)?.at ?? 0;
  const due = leases.filter((lease) => Date.now() - askedAt(lease) > REUSED_MS)
    .sort((a, b) => askedAt(a) - askedAt(b));
  for (const lease of due) {
    const { ns, key, token } = lease;
    const reply = await ask(route("api/shares", { ns, key })).catch(() => null);
    if (!reply) {
      return; // the table's next refresh asks again
    }
    const before = permitsOf(lease);
    const permits = reply.lease?.token === token ? reply.permits : before;
    known.set(idOfKey(lease), { token, permits, at: Date.now() });
    if (String(permits) !== String(before)) {
      onLearned();
    }
    if (own !== run) {
      return;
    }
  }
}
