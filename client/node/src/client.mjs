// The public calls: they acquire, release and observe leases.
import { performance } from "node:perf_hooks";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Unavailable, asError, busyError, errorOf } from "./errors.mjs";
import { Grant } from "./grant.mjs";
import { warnOfOptions, warnOnce } from "./options.mjs";
import { Owners } from "./owners.mjs";
import { Pool } from "./pool.mjs";
import { Renewer } from "./renewer.mjs";
import { readReply } from "./reply.mjs";
import { Rpc } from "./rpc.mjs";
import { Session } from "./session.mjs";
import { either } from "./signals.mjs";
import { Slots } from "./slots.mjs";
import { ANSWER_MS, after, backoff, jitter } from "./timers.mjs";

/** @typedef {import("./errors.mjs").LeaseLost} LeaseLost */
/** @typedef {import("./types.mjs").Options} Options */
/** @typedef {import("./types.mjs").HoldOptions} HoldOptions */
/** @typedef {import("./types.mjs").Held} Held */
/** @typedef {import("./types.mjs").Lease} Lease */

/** A client. It connects at the first call, and needs no closing. */
export class Tenure {
  #namespace; #ttlMs; #onError; #pool; #rpc; #renewer;
  #owners = new Owners();
  // A call occupies a connection. Each kind has slots of its own, so none queues behind another.
  #slots = { renew: new Slots(32), release: new Slots(16), acquire: new Slots(32),
    wait: new Slots(64), poll: new Slots(8) };

  /** @param {Options} options */
  constructor({ urls, tokenFile, ca, namespace, ttlMs = 10000, onError = () => {}, ...unknown }) {
    if (!urls?.length || !urls.every?.((url) => /^https?:$/.test(new URL(url).protocol))) {
      throw new TypeError("urls must be an array of one or more http:// or https:// URLs");
    }
    if (!Number.isInteger(ttlMs) || ttlMs < 1000) {
      throw new RangeError("ttlMs must be a whole number of at least 1000");
    }
    if (namespace !== undefined && (typeof namespace !== "string" || !namespace)) {
      throw new TypeError("namespace must be a string that is not empty");
    }
    warnOfOptions("new Tenure", unknown);
    if (!namespace && (process.env.TENURE_NAMESPACE || "default") !== "default") {
      warnOnce(`this client ignores TENURE_NAMESPACE=${process.env.TENURE_NAMESPACE} and uses ` +
        'the namespace "default"; set the option namespace');
    }
    this.#namespace = namespace ?? "default";
    this.#ttlMs = ttlMs;
    this.#onError = onError;
    this.#pool = new Pool(urls.map((url) => new URL(url)), ca, onError);
    this.#rpc = new Rpc(this.#pool, tokenFile, ttlMs, onError);
    this.#renewer = new Renewer(this.#rpc, this.#slots.renew, ttlMs, onError);
  }

  /**
   * Waits in the key's queue, runs the work while it renews the lease, and releases it.
   * Throws LeaseLost, what the work throws, and with `waitMs` also KeyBusy or Unavailable.
   * @template T
   * @param {string} key
   * @param {(held: Held) => T | PromiseLike<T>} work
   * @param {HoldOptions} options
   * @returns {Promise<T>}
   */
  async hold(key, work, { meta, permits, waitMs = Infinity, signal, ...unknown } = {}) {
    if (typeof work !== "function") throw new TypeError("work must be a function");
    if (typeof waitMs !== "number" || !(waitMs >= 0)) {
      throw new RangeError("waitMs must be a number of at least 0");
    }
    warnOfOptions("hold", unknown);
    const { owner, giveBack } = this.#owners.borrow(key);
    const session = new Session({ ns: this.#namespace, owner, key });
    let isReachable = true;
    try {
      const reply = await this.#acquire(session, { meta, permits, waitMs, signal });
      session.token = reply.outcomes[0].token;
      const lease = new Grant(session, reply.sent + (reply.waited_ms ?? 0), this.#ttlMs);
      return await this.#run(lease, work, signal);
    } catch (error) {
      isReachable = Boolean(session.token) || !(error instanceof Unavailable);
      throw error;
    } finally {
      const left = this.#leave(session).then(giveBack);
      if (isReachable) await left;
    }
  }

  /**
   * Reports the key's lease at once and after each change. Throws when the signal is aborted,
   * `report` throws, the key is invalid, or access has been denied for a TTL.
   * @param {string} key
   * @param {(lease: Lease | null) => void} report
   * @param {{ signal?: AbortSignal }} options
   * @returns {Promise<never>}
   */
  async observe(key, report, options = {}) {
    const { signal = new AbortController().signal, ...unknown } = options;
    warnOfOptions("observe", unknown);
    for await (const lease of this.#follow(key, signal)) report(lease);
    throw signal.reason;
  }

  /**
   * Yields the key's lease after each change. Like a holder, it outlasts a denial of up to a TTL,
   * in which the token can be replaced.
   * @param {string} key @param {AbortSignal} signal
   */
  async *#follow(key, signal) {
    let deniedSince = Infinity;
    const path = `/v1/observe?${new URLSearchParams({ ns: this.#namespace, key })}`;
    for (let failures = 0; ; await sleep(backoff(1000, failures++, 4000), null, { signal })) {
      const connection = await this.#pool.take(signal);
      this.#pool.detach(connection);
      const silence = setTimeout(connection.close, 25000); // a node sends a line every 10 s
      signal.addEventListener("abort", connection.close);
      try {
        signal.throwIfAborted();
        const response = await connection.send(path, this.#rpc.secret());
        if (response.statusCode !== 200) throw errorOf("observe", await readReply(response));
        failures = 0;
        deniedSince = Infinity;
        // Closing the connection emits an error, even after the loop has stopped listening.
        for await (const line of createInterface({ input: response }).on("error", () => {})) {
          silence.refresh();
          const event = line.startsWith("data: ") ? JSON.parse(line.slice(6)) : {};
          if (event.leases) yield event.leases[0];
        }
      } catch (error) {
        const { code } = Object(error), now = performance.now();
        if (code === "DENIED") deniedSince = Math.min(deniedSince, now);
        if (code === "DENIED" && now - deniedSince > this.#ttlMs) throw error;
        if (code === "INVALID") throw error;
        if (!signal.aborted) this.#onError(asError(error));
      } finally {
        signal.removeEventListener("abort", connection.close);
        clearTimeout(silence);
        connection.close();
      }
      if (!signal.aborted) this.#pool.suspect(connection.target);
    }
  }

  /**
   * Returns the grant. The first call does not wait, so that a free key needs no waiter's slot.
   * The oldest waiters then wait at a node, and the others poll, which keeps their tickets alive.
   * @param {Session} session @param {HoldOptions & { waitMs: number }} options
   */
  async #acquire(session, { meta, permits, waitMs, signal }) {
    const until = performance.now() + waitMs;
    const { acquire, wait, poll } = this.#slots;
    const limit = this.#limit(session, acquire, waitMs + ANSWER_MS, signal);
    const askOnce = (/** @type {number} */ ms) => this.#rpc.call(session, "acquire", {
      meta, permits, ttl_ms: this.#ttlMs, ...(waitMs > 0 && { wait_ms: ms, stay: true }),
    }, limit.signal);
    // A lease counts from its request. One that an outage has held up has too little time left.
    const ask = async (/** @type {number} */ ms) => {
      const reply = await askOnce(ms);
      const ageMs = performance.now() - reply.sent - (reply.waited_ms ?? 0);
      if (reply.status !== 200 || ageMs < this.#ttlMs * 2 / 3) return reply;
      session.unanswered++; // so that #leave releases the first grant if the repeat fails
      const repeated = await askOnce(1);
      session.unanswered--;
      return repeated;
    };
    // The waits are short, so that a silent node is noticed while the ticket still lives.
    const nextWaitMs = () =>
      Math.ceil(Math.max(1, Math.min(this.#ttlMs / 4, 2500, until - performance.now())));
    let slot;
    try {
      let reply = await limit.run(() => ask(1));
      while (reply.status !== 200) {
        session.hasTicket = waitMs > 0;
        if (performance.now() >= until) throw busyError(session, reply.outcomes[0]);
        // A key that is being torn down is refused at once.
        if (slot?.isGranted && performance.now() - reply.sent < 100) await sleep(100);
        slot ??= wait.request();
        await slot.wait(limit.signal, jitter(Math.min(nextWaitMs(), 50 + 10 * wait.queueLength)));
        reply = await (slot.isGranted ? ask(nextWaitMs()) : poll.run(limit.signal, () => ask(1)));
      }
      return reply;
    } finally {
      slot?.release();
      limit.clear();
    }
  }

  /**
   * @template T
   * @param {Grant} lease
   * @param {(held: Held) => T | PromiseLike<T>} work
   * @param {AbortSignal} [signal]
   */
  async #run(lease, work, signal) {
    const { session, isHeld, ended } = lease;
    this.#renewer.add(lease);
    try {
      if (!isHeld()) throw ended.reason;
      const result = await work({ token: session.token, signal: either(ended, signal), isHeld });
      if (!isHeld()) throw ended.reason;
      return result;
    } catch (error) {
      if (isHeld()) throw error;
      if (ended.reason.cause === "ended") await this.#explain(session, ended.reason);
      throw Object(error).name === "AbortError" ? ended.reason : error;
    } finally {
      lease.end();
    }
  }

  /**
   * Adds to the error how the lease ended, if a node says so within a second.
   * @param {Session} session @param {LeaseLost} error
   */
  async #explain(session, error) {
    const { ns, key } = session.names;
    const { signal, run, clear } = this.#limit(session, this.#slots.release, 1000);
    const params = { why_token: session.token, index: undefined };
    const describe = () => this.#rpc.call(new Session({ ns, key }), "describe", params, signal);
    const end = (await run(describe).catch(() => null))?.ended?.[0];
    clear();
    if (end) Object.assign(error, { cause: end.cause, taker: end.taker });
  }

  /**
   * Gives up the lease, or else the ticket and a grant that may be under way. If no node answers,
   * they end by their TTL. Returns true if no request of the session can take effect any more.
   * @param {Session} session
   */
  async #leave(session) {
    const { token, hasTicket, unanswered } = session;
    if (!token && !hasTicket && !unanswered) return true;
    // The cluster forgets a released lease, so it grants an acquire that arrives after that.
    session.onLateReply = ({ outcomes: [late], index }) => {
      if (late?.outcome !== "GRANTED" || late.token === token) return;
      this.#leave(Object.assign(new Session(session.names), { token: late.token, index }));
    };
    const { signal, run, clear } =
      this.#limit(session, this.#slots.release, Math.min(this.#ttlMs, ANSWER_MS));
    const call = (/** @type {string} */ verb) =>
      this.#rpc.call(session, verb, { if_token: token || undefined }, signal);
    const acquiring = [...session.attempts];
    try {
      await run(async () => {
        await call(token ? "release" : "withdraw");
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
    const late = new AbortController(), signal = either(late.signal, outer);
    /** @type {number | undefined} when the queue last moved before the task began */
    let movedAt;
    const expire = () => {
      const leftMs = (movedAt ?? slots.succeededAt) + Math.min(ms, ANSWER_MS) - performance.now();
      if (leftMs > 0) return void (timer = after(leftMs, expire));
      const cause = session.failure ?? this.#pool.failure;
      late.abort(new Unavailable(`no node decided on ${session.names.key} within ${ms} ms` +
        (cause ? `: ${cause.message}` : ""), { cause }));
    };
    let timer = after(ms, expire);
    /** @template T @param {() => Promise<T>} task */
    const run = (task) => slots.run(signal, () => {
      movedAt = slots.succeededAt;
      return task();
    });
    return { signal, run, clear: () => clearTimeout(timer) };
  }
}
