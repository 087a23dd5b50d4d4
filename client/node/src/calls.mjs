// Acquires, releases and reads leases, each within its time limit.
import { performance } from "node:perf_hooks";
import { Unavailable, asError, busyError } from "./errors.mjs";
import { Lines } from "./lines.mjs";
import { Session } from "./session.mjs";
import { forwardAbort } from "./signals.mjs";
import { Slots } from "./slots.mjs";
import { ANSWER_MS, after, clearTimeout, jitter, sleep } from "./timers.mjs";

/** @typedef {import("./errors.mjs").OnError} OnError */
/** @typedef {import("./pool.mjs").Pool} Pool */
/** @typedef {import("./reply.mjs").Reply} Reply */
/** @typedef {import("./rpc.mjs").Rpc} Rpc */
/** @typedef {import("./rpc.mjs").Params} Params */
/** @typedef {import("./types.mjs").HoldOptions} HoldOptions */

const POLLS_MAX = 8;
const TICKET_MS_MIN = 2000, TICKET_MS_MAX = 10000; // the cluster clamps a ticket's TTL to these

export class Calls {
  #rpc; #pool; #onError;
  #decidedAt = -Infinity; // when a node last granted or refused a key
  // A call occupies a connection. Each kind has slots of its own, so none queues behind another.
  #slots = { read: new Slots(16), release: new Slots(16), acquire: new Slots(32),
    wait: new Slots(64), poll: new Slots(POLLS_MAX) };
  #lines = new Lines();

  /** @param {Rpc} rpc @param {Pool} pool @param {OnError} onError */
  constructor(rpc, pool, onError) {
    this.#rpc = rpc;
    this.#pool = pool;
    this.#onError = onError;
  }

  /**
   * Returns the grant. The first call does not wait, so that a free key needs no waiter's slot.
   * The oldest waiters then wait at a node, and the others poll, which keeps their tickets alive.
   * Each poll is a write, so a waiter behind an equal one polls only as often as a wait is renewed.
   * @param {Session} session @param {HoldOptions & { ttlMs: number, waitMs: number }} options
   */
  async acquire(session, { meta, permits, ttlMs, waitMs, signal }) {
    const until = performance.now() + waitMs;
    const { acquire, wait, poll } = this.#slots;
    const limit = this.#limit(session, acquire, waitMs + ANSWER_MS, signal);
    const askOnce = (/** @type {number} */ ms) => this.#rpc.call(session, "acquire", {
      meta, permits, ttl_ms: ttlMs, ...(waitMs > 0 && { wait_ms: ms, stay: true }),
    }, limit.signal);
    // A lease counts from its request. One that an outage has held up has too little time left.
    const ask = async (/** @type {number} */ ms) => {
      const reply = await askOnce(ms);
      this.#decidedAt = performance.now();
      const ageMs = performance.now() - reply.sent - (reply.waited_ms ?? 0);
      if (reply.status !== 200 || ageMs < ttlMs * 2 / 3) return reply;
      session.unanswered++; // so that `leave` releases the first grant if the repeat fails
      const repeated = await askOnce(1);
      session.unanswered--;
      return repeated;
    };
    // The waits are short, so that a silent node is noticed while the ticket still lives.
    const nextWaitMs = () =>
      Math.ceil(Math.max(1, Math.min(ttlMs / 4, 2500, until - performance.now())));
    // If the wait ends before its turn to poll, and nodes answer the others, the refusal stands.
    const askInTurn = (/** @type {Reply} */ refusal) => poll.run(limit.signal, () => ask(1), {
      ms: until - performance.now(),
      result: () => performance.now() - this.#decidedAt < ANSWER_MS ? refusal : undefined,
    });
    const nameOf = (/** @type {Reply} */ refusal) =>
      JSON.stringify([refusal.outcomes[0]?.blocked?.key ?? session.label, permits]);
    const ticketMs = Math.min(Math.max(ttlMs, TICKET_MS_MIN), TICKET_MS_MAX);
    let slot, line, reply;
    try {
      reply = await limit.run(() => ask(1));
      while (reply.status !== 200) {
        session.hasTicket = waitMs > 0;
        if (performance.now() >= until) throw busyError(session, reply.outcomes[0]);
        // A key that is being torn down is refused at once.
        if (slot?.isGranted && performance.now() - reply.sent < 100) await sleep(100);
        slot ??= wait.request();
        const name = nameOf(reply);
        line ??= this.#lines.join(name, reply, slot.wake, permits ? POLLS_MAX : 1);
        // A waiter that has just become the first polls sooner, since most holds are short.
        const pollMs = Math.min(nextWaitMs(), 50 + 10 * wait.queueLength, 10 + line.msAsFirst());
        await slot.wait(limit.signal, line.isBehind() ? nextWaitMs() : jitter(pollMs));
        const renewedAt = reply.sent + (reply.waited_ms ?? 0);
        reply = await (slot.isGranted ? ask(nextWaitMs()) : askInTurn(reply));
        // A waiter that may have a new ticket, or that another key refuses, cannot know who is
        // ahead of it. A ticket ends by its TTL, and when the connection of a wait at a node fails.
        const mayBeNew =
          performance.now() - renewedAt > ticketMs || (slot.isGranted && session.failure);
        if (mayBeNew || nameOf(reply) !== name) line.leave();
      }
      return reply;
    } catch (error) {
      // The last call may have queued for a connection. While others are decided, it is no outage.
      const isCrowded = error instanceof Unavailable && this.#decidedAt > until;
      throw isCrowded && reply ? busyError(session, reply.outcomes[0]) : error;
    } finally {
      slot?.release();
      line?.leave();
      limit.clear();
    }
  }

  /** @param {Session["names"]} names @param {AbortSignal} [signal] */
  async holder(names, signal) {
    return (await this.#read(names, "owner", {}, ANSWER_MS, signal)).leases?.[0] ?? null;
  }

  /**
   * Returns how the session's lease ended, if a node says so within a second and a round trip.
   * @param {Session} session
   */
  endOf({ names, token }) {
    return this.#read(names, "describe", { why_token: token }, 1000 + this.#pool.roundTripMs)
      .then((reply) => reply.ended?.[0], () => undefined);
  }

  /**
   * @param {Session["names"]} names @param {string} verb @param {Params} params
   * @param {number} ms @param {AbortSignal} [outer]
   */
  #read({ ns, key }, verb, params, ms, outer) {
    const session = new Session({ ns, key });
    const { signal, run, clear } = this.#limit(session, this.#slots.read, ms, outer);
    return run(() => this.#rpc.call(session, verb, { ...params, index: undefined }, signal))
      .finally(clear);
  }

  /**
   * Gives up the lease, or else the ticket and a grant that may be under way. If no node answers,
   * they end by their TTL. Returns true if no request of the session can take effect any more.
   * @param {Session} session @param {number} ttlMs
   */
  async leave(session, ttlMs) {
    const { token, hasTicket, unanswered } = session;
    if (!token && !hasTicket && !unanswered) return true;
    // The cluster forgets a released lease, so it grants an acquire that arrives after that.
    session.onLateReply = ({ outcomes: [late], index }) => {
      if (late?.outcome !== "GRANTED" || late.token === token) return;
      this.leave(Object.assign(new Session(session.names), { token: late.token, index }), ttlMs);
    };
    const { signal, run, clear } =
      this.#limit(session, this.#slots.release, Math.min(ttlMs, ANSWER_MS));
    const call = (/** @type {string} */ verb) =>
      this.#rpc.call(session, verb, { if_token: token || undefined }, signal);
    const acquiring = [...session.attempts];
    try {
      await run(async () => {
        const { outcomes } = await call(token ? "release" : "withdraw");
        if (["NOT_OWNER", "STALE"].includes(outcomes[0]?.outcome)) {
          session.refusal = session.unansweredReleases ? "repeat" : "first";
        }
        // Hanging up during a commit makes the node hold back the owner's renewals for one more.
        // So the waits that are still open end only now, when a later write has been committed.
        for (const attempt of acquiring) if (session.attempts.has(attempt)) attempt.hangUp();
        if (token || !unanswered) return;
        await call("withdraw");
        await call("release");
      });
      return !unanswered && !session.unanswered;
    } catch (error) {
      this.#onError(asError(error));
      return false;
    } finally {
      clear();
    }
  }

  /**
   * Returns a signal that follows the caller's, and is aborted with Unavailable after `ms`.
   * `run` queues a task for a slot. A queue that moves is no outage, so it postpones the abort.
   * @param {Session} session @param {Slots} slots @param {number} ms @param {AbortSignal} [outer]
   */
  #limit(session, slots, ms, outer) {
    const late = new AbortController(), { signal } = late, unlink = forwardAbort(outer, late);
    /** @type {number | undefined} when the queue last moved before the task began */
    let movedAt;
    const expire = () => {
      const leftMs = (movedAt ?? slots.succeededAt) + Math.min(ms, ANSWER_MS) - performance.now();
      if (leftMs > 0) return void (timer = after(leftMs, expire));
      const cause = session.failure ?? this.#pool.failure;
      late.abort(new Unavailable(`no node decided on ${session.label} within ${ms} ms` +
        (cause ? `: ${cause.message}` : ""), { cause }));
    };
    let timer = after(ms, expire);
    /** @template T @param {() => Promise<T>} task */
    const run = (task) => slots.run(signal, () => {
      movedAt = slots.succeededAt;
      return task();
    });
    const clear = () => {
      clearTimeout(timer);
      unlink();
    };
    return { signal, run, clear };
  }
}
