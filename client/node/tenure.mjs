// Locks, semaphores and elections through Tenure's JSON API, for Node 18.17 or later. index.d.ts
// describes the interface. This is one file without dependencies, so that it can be copied:
//
//   const tenure = new Tenure({ urls: ["https://a:7421", "https://b:7421"], tokenFile, ca });
//   await tenure.hold("deploy", async ({ token, signal }) => { ... });
//
// Or run it:
//
//   export TENURE_HTTP=https://a:7421,https://b:7421 TENURE_TOKEN_FILE=app.token
//   export NODE_EXTRA_CA_CERTS=app.token TENURE_TTL_MS=10000
//   node tenure.mjs lock KEY SECONDS | campaign KEY ADDRESS | observe KEY
//
// From the top down: Tenure acquires and releases, the Renewer keeps leases alive in batches, Rpc
// repeats a call until a node decides it, and the Pool finds connections to ready nodes.
import { randomBytes } from "node:crypto";
import { lookup } from "node:dns/promises";
import { readFileSync, realpathSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { hostname } from "node:os";
import { basename } from "node:path";
import { performance } from "node:perf_hooks";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext } from "node:tls";
import { fileURLToPath } from "node:url";

/**
 * @typedef {import("./index").Tenure} Api
 * @typedef {import("./index").HoldOptions} HoldOptions
 * @typedef {(error: Error) => void} OnError
 * @typedef {{ url: URL, address: string }} Target
 * @typedef {{ wait_ms?: number, [name: string]: unknown }} Params
 * @typedef {{ outcome: string, token: string, holder?: { owner: string },
 *   blocked?: { key: string } }} Outcome
 *
 * @typedef {object} Reply The body of a reply, with two more members.
 * @property {number} status 0 if no node answered: the request may then have been done.
 * @property {number} sent When the request was sent, which is when its lease begins to count.
 * @property {string} [index]
 * @property {number} [waited_ms]
 * @property {Outcome[]} outcomes
 * @property {{ cause: string, taker?: string }[]} [ended]
 * @property {{ message: string, code?: string, status?: string, index?: string }} [error]
 */

const ANSWER_MS = 5000; // for a release, and for the call that is under way when a wait ends
const ATTEMPT_MS = 10000; // for a node to finish a request or a handshake
const LATE_MS = 50000; // after that, for a frozen node to wake up and report a grant
const IDLE_MS = 30000; // below the idle timeouts of common load balancers
const CONNECTIONS_MAX = 256; // the slots of Tenure, and room to repeat calls at another node
const BATCH_KEYS_MAX = 200; // so many of the longest keys fit into a request
const ERROR_CODES = ["INVALID", "UNAVAILABLE", "UNKNOWN", "DENIED", "INCOMPATIBLE", "INTERNAL"];

export class LeaseLost extends Error { name = "LeaseLost"; }
export class KeyBusy extends Error { name = "KeyBusy"; }
export class Unavailable extends Error { name = "Unavailable"; }

/** @implements {Api} */
export class Tenure {
  #namespace; #ttlMs; #onError; #pool; #rpc; #renewer;
  #owners = new Owners();
  // A call occupies a connection. Each kind has slots of its own, so none queues behind another.
  #slots = { renew: new Slots(32), release: new Slots(16), acquire: new Slots(32),
    wait: new Slots(64), poll: new Slots(8) };

  /** @param {import("./index").Options} options */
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
   * @template T
   * @param {string} key
   * @param {(held: import("./index").Held) => T | PromiseLike<T>} work
   * @param {HoldOptions} options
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
      const lease = new Lease(session, reply.sent + (reply.waited_ms ?? 0), this.#ttlMs);
      return await this.#run(lease, work, signal);
    } catch (error) {
      isReachable = Boolean(session.token) || !(error instanceof Unavailable);
      throw error;
    } finally {
      const left = this.#leave(session).then(giveBack);
      if (isReachable) await left;
    }
  }

  /** @type {Api["observe"]} */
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
   * @param {Lease} lease
   * @param {(held: import("./index").Held) => T | PromiseLike<T>} work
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

// Holds of different keys share an owner, so that one request renews them all. Holds of the same
// key get different owners, since the cluster would grant the key to both otherwise.
class Owners {
  #generation = Owners.#newGeneration();

  static #newGeneration() {
    return { names: /** @type {string[]} */ ([]), borrowed: new Set(), retiredCount: 0 };
  }

  // Over HTTP only the owner's text can tell an operator which process holds a key.
  // With a UUID in it, `describe` and the dashboard would cut out its middle.
  static #newName() {
    const program = basename(process.argv[1] ?? "node").replace(/[^\w.-]/g, "_").slice(0, 40);
    return `${hostname()}:${process.pid}:${program}:${randomBytes(12).toString("hex")}`;
  }

  /** @param {string} key */
  borrow(key) {
    const generation = this.#generation;
    let number = 0;
    while (generation.borrowed.has(`${number} ${key}`)) number++;
    generation.borrowed.add(`${number} ${key}`);
    // An unanswered request could harm the key's next hold, so its owner never gets that key
    // again. A new generation of owners bounds the memory for those keys.
    const giveBack = (/** @type {boolean} */ isReusable) => {
      if (isReusable) generation.borrowed.delete(`${number} ${key}`);
      else if (++generation.retiredCount === 1000) this.#generation = Owners.#newGeneration();
    };
    return { owner: (generation.names[number] ??= Owners.#newName()), giveBack };
  }
}

// What the calls of one hold, or of one batch of renewals, have in common.
class Session {
  index = "0"; // of the last reply; with it a node refuses a write that a later one has overtaken
  token = "";
  hasTicket = false;
  unanswered = 0; // requests that may have been done, or may still be
  /** @type {Set<{ hangUp: () => void }>} the requests that are under way */
  attempts = new Set();
  /** @type {Error | undefined} the last one that was retried */
  failure;
  /** @type {((reply: Reply) => void) | undefined} gets the replies to calls that have ended */
  onLateReply;

  /** @param {{ ns: string, owner?: string, key?: string }} names */
  constructor(names) {
    this.names = names;
  }
}

// A granted lease, as far as its holder may rely on it.
class Lease {
  #ttlMs;
  #controller = new AbortController();
  /** @type {NodeJS.Timeout | undefined} */
  #expiry;
  ended = this.#controller.signal;
  renewedAt = 0; // when the last successful request was sent
  renewingSince = Infinity; // when the first renewal after that began
  isDenied = false; // a node has rejected the access token since then

  /** @param {Session} session @param {number} sent @param {number} ttlMs */
  constructor(session, sent, ttlMs) {
    this.session = session;
    this.#ttlMs = ttlMs;
    this.extend(sent);
  }

  // Work that blocks the event loop keeps the timer from firing, so the clock decides.
  isHeld = () => {
    if (performance.now() >= this.#deadline) this.#expire();
    return !this.ended.aborted;
  };

  /** @param {number} sent */
  extend(sent) {
    this.renewedAt = sent;
    this.renewingSince = Infinity;
    this.isDenied = false;
    clearTimeout(this.#expiry);
    this.#expiry = after(this.#deadline - performance.now(), () => this.#expire());
  }

  /** @param {string} [cause] why the lease was lost, unless its work has ended */
  end(cause) {
    clearTimeout(this.#expiry);
    this.#controller.abort(
      cause && new LeaseLost(`the lease on ${this.session.names.key} was lost`, { cause }));
  }

  get #deadline() {
    return this.renewedAt + this.#ttlMs * 0.99; // the cluster's clock may run 1% faster
  }

  // If no renewal began in time, this process is at fault, and not the network.
  #expire() {
    if (this.isDenied) return this.end("denied");
    this.end(this.renewingSince < this.#deadline - this.#ttlMs / 4 ? "unreachable" : "paused");
  }
}

// Renews each lease after a fifth to a quarter of its TTL, together with the others that are due.
class Renewer {
  #rpc; #slots; #ttlMs; #onError;
  /** @type {Map<Lease, (() => void) | null>} during a renewal, what to call if the lease ends */
  #leases = new Map();
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /** @param {Rpc} rpc @param {Slots} slots @param {number} ttlMs @param {OnError} onError */
  constructor(rpc, slots, ttlMs, onError) {
    this.#rpc = rpc;
    this.#slots = slots;
    this.#ttlMs = ttlMs;
    this.#onError = onError;
  }

  /** @param {Lease} lease */
  add(lease) {
    if (!this.#leases.size) this.#timer = setInterval(() => this.#renewDue(), this.#ttlMs / 20);
    this.#leases.set(lease, null);
    lease.ended.addEventListener("abort", () => {
      this.#leases.get(lease)?.();
      this.#leases.delete(lease);
      if (!this.#leases.size) clearInterval(this.#timer);
    });
  }

  #renewDue() {
    /** @type {Map<unknown, Lease[]>} */
    const dueByOwner = new Map();
    const now = performance.now();
    for (const [lease, isRenewing] of this.#leases) {
      if (isRenewing || now - lease.renewedAt < this.#ttlMs / 5) continue;
      lease.renewingSince = Math.min(lease.renewingSince, now);
      const due = dueByOwner.get(lease.session.names.owner) ?? [];
      due.push(lease);
      dueByOwner.set(lease.session.names.owner, due);
    }
    if (this.#slots.queueLength) return; // fewer and larger batches follow
    for (const due of dueByOwner.values()) {
      while (due.length) this.#renew(due.splice(0, BATCH_KEYS_MAX));
    }
  }

  /** @param {Lease[]} batch leases of one owner */
  async #renew(batch) {
    const allEnded = new AbortController();
    let heldCount = batch.length;
    for (const lease of batch) this.#leases.set(lease, () => --heldCount || allEnded.abort());
    const { ns, owner } = batch[0].session.names;
    const keys = batch.map(({ session }) => ({ key: session.names.key, if_token: session.token }));
    try {
      const reply = await this.#slots.run(allEnded.signal, () => this.#rpc.call(
        new Session({ ns, owner }), "renew", { keys, ttl_ms: this.#ttlMs }, allEnded.signal));
      batch.forEach((lease, i) => {
        const { outcome } = reply.outcomes[i];
        lease.session.index = reply.index ?? lease.session.index;
        if (outcome === "RENEWED" && lease.isHeld()) lease.extend(reply.sent);
        // Only these outcomes refuse the lease. After any other, its deadline decides.
        if (["LAPSED", "LOST", "STALE"].includes(outcome)) lease.end("ended");
      });
    } catch (error) {
      if (allEnded.signal.aborted) return;
      for (const lease of batch) lease.isDenied = Object(error).code === "DENIED";
      this.#onError(asError(error));
      await sleep(jitter(this.#ttlMs / 5), null, { ref: false });
    }
    for (const lease of batch) if (!lease.ended.aborted) this.#leases.set(lease, null);
  }
}

class Rpc {
  #pool; #tokenFile; #pauseMsMax; #onError;

  /**
   * @param {Pool} pool @param {string | URL} tokenFile
   * @param {number} ttlMs @param {OnError} onError
   */
  constructor(pool, tokenFile, ttlMs, onError) {
    this.#pool = pool;
    this.#tokenFile = tokenFile;
    this.#pauseMsMax = Math.min(ttlMs / 4, 4000);
    this.#onError = onError;
  }

  // The file is read for each request, so that the token can be replaced.
  secret() {
    if (this.#tokenFile === undefined) throw new TypeError("the option tokenFile is missing");
    return readFileSync(this.#tokenFile, "utf8").trim().split(/\s/)[0];
  }

  /**
   * Repeats a request until a node answers 200 or 409. A slow attempt stays open beside the next:
   * it may still succeed, and hanging up on a wait would give up the place in the queue.
   * @param {Session} session @param {string} verb @param {Params} params
   * @param {AbortSignal} signal
   * @returns {Promise<Reply>}
   */
  call(session, verb, params, signal) {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const done = new AbortController();
      /** @type {NodeJS.Timeout | undefined} */
      let timer;
      let attempts = 0, silences = 0, failures = 0;
      const finish = () => {
        done.abort(null);
        clearTimeout(timer);
        signal.removeEventListener("abort", cancel);
      };
      const fail = (/** @type {unknown} */ error) => {
        finish();
        reject(error);
      };
      const cancel = () => fail(signal.reason);
      const attempt = async () => {
        const number = ++attempts, secret = this.secret();
        const connection = await this.#pool.take(done.signal,
          { isUrgent: verb === "renew", needsReady: session.attempts.size + failures > 0 });
        if (done.signal.aborted) return this.#pool.put(connection);
        const dueMs = (params.wait_ms ?? 0) + Math.min(this.#pool.roundTripMs, this.#pauseMsMax);
        timer = after(dueMs + backoff(1500, silences, this.#pauseMsMax), () => {
          silences++;
          this.#pool.suspect(connection.target);
          attempt().catch(fail);
        });
        const reply = await this.#post(session, connection, verb, secret, params);
        if (done.signal.aborted) return session.onLateReply?.(reply);
        // On a slow link every answer is that of an earlier attempt, and the next needs its index.
        session.index = reply.index ?? reply.error?.index ?? session.index;
        if (reply.status === 200 || reply.status === 409) {
          finish();
          return resolve(reply);
        }
        if (number !== attempts) return;
        clearTimeout(timer);
        const isOvertaken = reply.error?.status === "OVERTAKEN";
        const pauseMs = isOvertaken ? 0 : backoff(100, failures++, this.#pauseMsMax / 2);
        timer = after(reply.sent + pauseMs - performance.now(), () => attempt().catch(fail));
        if (isOvertaken) return;
        session.failure = errorOf(verb, reply);
        const isRotated = [401, 403].includes(reply.status) && secret !== this.secret();
        if (isDefinite(reply) && !isRotated) throw session.failure;
        this.#onError(session.failure);
      };
      signal.addEventListener("abort", cancel);
      attempt().catch(fail);
    });
  }

  /**
   * Sends one request, and then returns the connection to the pool or closes it.
   * @param {Session} session @param {Connection} connection @param {string} verb
   * @param {string} secret @param {Params} params
   */
  async #post(session, connection, verb, secret, params) {
    const timeout_ms = (params.wait_ms ?? 0) + ATTEMPT_MS;
    // A node drops a wait whose client has hung up, but not a single try. That stays open, so that
    // the client hears of a late grant and can release it.
    const isTry = verb === "acquire" && !params.wait_ms;
    const limit = setTimeout(() => {
      this.#pool.detach(connection);
      connection.closeAfter(isTry ? LATE_MS : 0);
    }, timeout_ms + 1000).unref();
    const body = JSON.stringify({ ...session.names, index: session.index, timeout_ms, ...params });
    /** @type {Reply} */
    const reply = { status: 0, sent: performance.now(), outcomes: [] };
    session.unanswered++;
    const attempt = { hangUp: isTry ? () => {} : connection.close };
    session.attempts.add(attempt);
    try {
      const response = await connection.send(`/v1/${verb}`, secret, body);
      Object.assign(reply, await readReply(response));
    } catch (error) {
      reply.error = { message: asError(error).message };
    }
    clearTimeout(limit);
    session.attempts.delete(attempt);
    if (isDefinite(reply)) {
      session.unanswered--;
      this.#pool.noteAnswer(reply.sent);
      this.#pool.put(connection);
    } else if (!connection.isClosed) {
      connection.close();
      this.#pool.suspect(connection.target);
    }
    return reply;
  }
}

// Connections to nodes that were ready. All callers that find none share one search.
class Pool {
  #servers; #secureContext; #onError;
  /** @type {Set<Connection>} all that count towards CONNECTIONS_MAX */
  #open = new Set();
  /** @type {Map<Connection, number>} since when each is idle, oldest first */
  #idle = new Map();
  /** @type {Map<Connection, "probing" | "unready">} those that the search has opened */
  #candidates = new Map();
  /** @type {Set<Connection>} idle ones whose node is no longer ready */
  #unready = new Set();
  /** @type {{ isUrgent: boolean, needsReady: boolean, resolve: (it: Connection) => void }[]} */
  #callers = [];
  /** @type {NodeJS.Timeout | undefined} the search's next round, or its end */
  #timer;
  #suspectedAt = -Infinity;
  #servedAt = -Infinity; // when a connection was last put back
  #turn = 0;
  #quickestMs = Infinity;
  /** @type {Error | undefined} why the search has found no node yet */
  failure;

  /** @param {URL[]} urls @param {import("./index").Options["ca"]} ca @param {OnError} onError */
  constructor(urls, ca, onError) {
    this.#servers = urls.map((url) =>
      ({ url, targets: /** @type {Target[]} */ ([]), isLookingUp: false }));
    this.#secureContext = createSecureContext({ ca: /** @type {Buffer} */ (ca) });
    this.#onError = (/** @type {Error} */ error) => onError((this.failure = error));
  }

  // The quickest answer so far. Silence for that long is distance, and no sign of a failure.
  get roundTripMs() {
    return this.#quickestMs < Infinity ? this.#quickestMs : 0;
  }

  /** @param {number} sent when the request was sent */
  noteAnswer(sent) {
    this.#quickestMs = Math.min(this.#quickestMs, performance.now() - sent);
  }

  /**
   * An urgent caller goes first, and gets a connection even beyond CONNECTIONS_MAX.
   * @param {AbortSignal} signal @returns {Promise<Connection>}
   */
  take(signal, { isUrgent = false, needsReady = true } = {}) {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const newest = [...this.#idle.keys()].pop();
      if (newest) {
        this.#idle.delete(newest);
        newest.closeAfter(Infinity);
        return resolve(newest);
      }
      const leave = () => {
        signal.removeEventListener("abort", cancel);
        this.#callers.splice(this.#callers.indexOf(caller), 1);
        if (!this.#callers.length) this.#endSearch();
      };
      const cancel = () => {
        leave();
        reject(signal.reason);
      };
      const caller = { isUrgent, needsReady, resolve: (/** @type {Connection} */ connection) => {
        leave();
        resolve(connection);
      } };
      signal.addEventListener("abort", cancel);
      if (this.#callers[isUrgent ? "unshift" : "push"](caller) > 1) return;
      // Suspected connections get a moment to answer, which saves the node a handshake.
      clearTimeout(this.#timer);
      this.#timer = after(this.#suspectedAt + 100 - performance.now(), () => this.#search(0));
    });
  }

  /** @param {Connection} connection one on which a node has just answered */
  put(connection) {
    if (!this.#open.has(connection)) return connection.close();
    this.#servedAt = performance.now();
    connection.closeAfter(this.#callers.length ? Infinity : IDLE_MS);
    if (this.#callers.length) this.#callers[0].resolve(connection);
    else this.#idle.set(connection, performance.now());
  }

  /** @param {Connection} connection one that will not return to the pool */
  detach(connection) {
    [this.#open, this.#idle, this.#unready, this.#candidates].forEach((s) => s.delete(connection));
  }

  /**
   * Sets the idle connections to an address aside until they have answered a probe. They stay
   * open, because a busy node is as silent as a dead one.
   * @param {Target} target
   */
  suspect(target) {
    for (const [connection, since] of this.#idle) {
      if (!isSame(connection.target, target) || performance.now() - since < 250) continue;
      this.#idle.delete(connection);
      this.#suspectedAt = performance.now();
      connection.closeAfter(ATTEMPT_MS);
      const demote = () => connection.isBroken ? connection.close() : this.#unready.add(connection);
      if (connection.isBroken) connection.close();
      else connection.probe().then(() => this.put(connection), demote);
    }
  }

  /**
   * Tries the addresses in turn, more of them in each round. Connections to nodes that are silent
   * or not ready stay open, since a balancer may prefer the node that has fewest.
   * @param {number} round
   */
  #search(round) {
    this.#timer = after(backoff(250, round, 1000), () => this.#search(round + 1));
    this.#lookUp();
    if (round >= 3) this.#useUnready();
    this.#candidates.forEach((state, connection) => state === "unready" && this.#probe(connection));
    const targets = this.#targets();
    for (let i = 0; targets.length && i < Math.min(2 ** round, 8); i++) {
      this.#dial(targets[this.#turn++ % targets.length]);
    }
  }

  // Nodes whose commits take over a second are not ready, but still serve. So if the search finds
  // no better, a call makes its first attempt there. Its repeats would only add to their load.
  #useUnready() {
    const found = [...this.#candidates].flatMap(([it, state]) => state === "unready" ? [it] : []);
    found.push(...this.#unready);
    for (const caller of this.#callers.filter(({ needsReady }) => !needsReady)) {
      const connection = found.pop();
      if (!connection) return;
      this.#unready.delete(connection);
      this.#candidates.delete(connection);
      connection.closeAfter(Infinity);
      caller.resolve(connection);
    }
  }

  // Handshakes get a second to finish. After that they would only keep the process from exiting.
  #endSearch() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#candidates.forEach((_, each) => each.close()), 1000);
    this.#timer.unref();
  }

  #targets() {
    return this.#servers.flatMap((server) => server.targets);
  }

  // While a lookup is slow or fails, the last addresses stay in use.
  #lookUp() {
    for (const server of this.#servers.filter(({ isLookingUp }) => !isLookingUp)) {
      server.isLookingUp = true;
      lookup(server.url.hostname.replace(/^\[|\]$/g, ""), { all: true }).then((found) => {
        const isFirst = !this.#targets().length;
        server.targets = found.map(({ address }) => ({ url: server.url, address }));
        if (isFirst) this.#dial(server.targets[this.#turn++ % found.length]);
      }, this.#onError).finally(() => (server.isLookingUp = false));
    }
  }

  /** @param {Target} target */
  #dial(target) {
    const [caller] = this.#callers;
    if (!caller || (this.#open.size >= CONNECTIONS_MAX && !caller.isUrgent)) return;
    // A single URL may be a balancer, behind which many attempts can meet the same failed node.
    const limit = this.#servers.length === 1 ? Math.max(4, 32 / this.#targets().length) : 4;
    const pending = [...this.#candidates.keys()].filter((each) => isSame(each.target, target));
    if (pending.length >= limit) return;
    const connection = new Connection(target, this.#secureContext, (it) => this.detach(it));
    connection.closeAfter(jitter(ATTEMPT_MS));
    this.#open.add(connection);
    this.#probe(connection);
  }

  /** @param {Connection} candidate */
  #probe(candidate) {
    this.#candidates.set(candidate, "probing");
    const sent = performance.now();
    candidate.probe().then(() => {
      this.noteAnswer(sent);
      this.failure = undefined;
      this.#candidates.delete(candidate);
      this.put(candidate);
      this.#dial(candidate.target); // while callers remain, the pool grows as fast as nodes answer
    }, (error) => {
      if (candidate.isClosed) return;
      // While calls are served the cluster is only slow, and a new connection would be no better.
      if (performance.now() - this.#servedAt < ANSWER_MS) candidate.closeAfter(jitter(ATTEMPT_MS));
      if (candidate.isBroken) candidate.close();
      else this.#candidates.set(candidate, "unready");
      this.#onError(error);
    });
  }
}

// An agent with one socket, so that a balancer keeps its requests at one node. The socket does not
// keep the process alive: whoever still needs its answer has a timer.
class Connection {
  #protocol; #agent; #onClose;
  /** @type {http.ClientRequest | undefined} */
  #request;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  isClosed = false;

  /**
   * @param {Target} target @param {import("node:tls").SecureContext} secureContext
   * @param {(connection: Connection) => void} onClose
   */
  constructor(target, secureContext, onClose) {
    this.target = target;
    this.#protocol = target.url.protocol === "https:" ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, maxSockets: 1, secureContext });
    this.#onClose = onClose;
  }

  get isBroken() {
    return !this.#request?.socket?.writable;
  }

  /**
   * @param {string} path @param {string} [secret] @param {string} [body]
   * @returns {Promise<http.IncomingMessage>}
   */
  send(path, secret, body) {
    const { url, address } = this.target;
    return new Promise((resolve, reject) => {
      this.#request = this.#protocol.request({
        agent: this.#agent, host: address, port: url.port, method: body && "POST",
        path: url.pathname.replace(/\/$/, "") + path,
        headers: { Host: url.host, "Content-Type": "application/json",
          ...(secret && { Authorization: `Bearer ${secret}` }) },
      }, resolve);
      this.#request.on("socket", (socket) => socket.unref()).on("error", reject).end(body);
    });
  }

  // Throws unless the node is ready.
  async probe() {
    const response = await this.send("/readyz");
    const said = quote(response, await text(response));
    if (response.statusCode !== 200) throw new Error(`a node is not ready: ${said}`);
  }

  /** @param {number} ms replaces the earlier time */
  closeAfter(ms) {
    clearTimeout(this.#timer);
    this.#timer = after(ms, this.close)?.unref();
  }

  close = () => {
    this.isClosed = true;
    clearTimeout(this.#timer);
    this.#request?.destroy();
    this.#agent.destroy();
    this.#onClose(this);
  };
}

// A semaphore that serves its callers in order of arrival.
class Slots {
  #freeCount;
  /** @type {Set<() => void>} */
  #queue = new Set();
  succeededAt = -Infinity; // when a task of `run` last returned

  /** @param {number} count */
  constructor(count) {
    this.#freeCount = count;
  }

  get queueLength() {
    return this.#queue.size;
  }

  // Joins the queue. The caller must release the result, whether or not it was granted.
  request() {
    let wake = () => {};
    const grant = () => {
      this.#queue.delete(grant);
      this.#freeCount--;
      slot.isGranted = true;
      wake();
    };
    const slot = {
      isGranted: false,
      wait: async (/** @type {AbortSignal} */ signal, ms = Infinity) => {
        if (!slot.isGranted && !signal.aborted) {
          const woken = new Promise((resolve) => (wake = () => resolve(null)));
          const timer = after(ms, wake);
          signal.addEventListener("abort", wake);
          await woken;
          signal.removeEventListener("abort", wake);
          clearTimeout(timer);
        }
        signal.throwIfAborted();
      },
      release: () => {
        if (this.#queue.delete(grant)) return;
        this.#freeCount++;
        const [grantNext] = this.#queue;
        grantNext?.();
      },
    };
    if (this.#freeCount) grant();
    else this.#queue.add(grant);
    return slot;
  }

  /** @template T @param {AbortSignal} signal @param {() => Promise<T>} task */
  async run(signal, task) {
    const slot = this.request();
    try {
      await slot.wait(signal);
      const result = await task();
      this.succeededAt = performance.now();
      return result;
    } finally {
      slot.release();
    }
  }
}

/**
 * What a proxy says in a node's place counts as no answer, unless it is a final refusal in JSON.
 * @param {http.IncomingMessage} response @returns {Promise<Omit<Reply, "sent">>}
 */
async function readReply(response) {
  const said = await text(response), status = response.statusCode ?? 0;
  let body;
  try {
    body = JSON.parse(said);
  } catch { /* a proxy's page */ }
  if (body?.index || body?.outcomes || ERROR_CODES.includes(body?.error?.code)) {
    return { outcomes: [], ...body, status };
  }
  const isFinal = body && status >= 400 && status < 500 && ![408, 409, 429].includes(status);
  return { outcomes: [], error: { message: quote(response, said) }, status: isFinal ? status : 0 };
}

/** @param {http.IncomingMessage} response @param {string} body */
function quote({ statusCode }, body) {
  return `HTTP ${statusCode} ${body.replace(/\s+/g, " ").trim().slice(0, 200)}`;
}

/** @param {string} verb @param {Omit<Reply, "sent">} reply */
function errorOf(verb, { status, error, outcomes }) {
  const said = status ? `${status} ${JSON.stringify(error ?? outcomes)}` : error?.message;
  return Object.assign(new Error(`${verb}: ${said}`), { code: error?.code });
}

/** @param {Session} session @param {Outcome} refusal */
function busyError(session, { holder, blocked }) {
  const key = blocked?.key ?? session.names.key;
  const why = holder ? `: held by ${holder.owner}` : blocked ? ": full, or others wait for it" : "";
  return Object.assign(new KeyBusy(`${key} is busy${why}`), { key, holder: holder?.owner });
}

/**
 * True if another node would give the same answer.
 * @param {Reply} reply
 */
function isDefinite({ status, error }) {
  return (status !== 0 && status < 502) || error?.status === "OVERTAKEN";
}

/** @param {Target} a @param {Target} b */
function isSame(a, b) {
  return a.url === b.url && a.address === b.address;
}

/** @param {number} ms */
function jitter(ms) {
  return ms * (1 + Math.random()) / 2;
}

/** @param {number} firstMs @param {number} count of earlier pauses @param {number} maxMs */
function backoff(firstMs, count, maxMs) {
  return jitter(Math.min(firstMs * 2 ** count, maxMs));
}

/**
 * Like setTimeout, but a time beyond its range of 24 days means never, and not at once.
 * @param {number} ms @param {() => void} callback
 */
function after(ms, callback) {
  return ms < 2 ** 31 ? setTimeout(callback, Math.max(ms, 0)) : undefined;
}

/** @param {AbortSignal} a @param {AbortSignal} [b] @returns {AbortSignal} */
function either(a, b) {
  return b ? /** @type {any} Node 18's types lack it */ (AbortSignal).any([b, a]) : a;
}

/** @param {unknown} thrown */
function asError(thrown) {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

const warnings = new Set();

/** @param {string} message */
function warnOnce(message) {
  if (!warnings.has(message)) process.emitWarning(message, "TenureWarning");
  warnings.add(message);
}

/**
 * An unknown option is no error, because programs for 0.5.0 could pass any.
 * @param {string} call @param {object} unknown
 */
function warnOfOptions(call, unknown) {
  for (const name of Object.keys(unknown)) warnOnce(`${call} ignores the unknown option ${name}`);
}

/** @param {string[]} words the command line */
async function main([mode, key, value]) {
  const { TENURE_HTTP = "", TENURE_TOKEN_FILE = "", TENURE_TTL_MS = 10000 } = process.env;
  const tenure = new Tenure({ urls: TENURE_HTTP.split(","), tokenFile: TENURE_TOKEN_FILE,
    ttlMs: Number(TENURE_TTL_MS), onError: (error) => console.error(String(error)) });
  const quit = new AbortController();
  for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => quit.abort());
  /** @param {number} ms @param {string} [meta] */
  const holdFor = (ms, meta) => tenure.hold(key, async ({ token, signal }) => {
    console.log("started", token); // hand the token to whatever the work writes to
    await sleep(ms, null, { signal }).catch(() => {});
    console.log("stopped");
  }, { meta, signal: quit.signal }).then(() => 0, (error) => {
    if (error instanceof LeaseLost) return 1;
    throw error;
  });
  try {
    if (mode === "lock") {
      process.exitCode = await holdFor(Number(value) * 1000);
    } else if (mode === "campaign") {
      while (!quit.signal.aborted) await holdFor(2 ** 31 - 1, value);
    } else {
      await tenure.observe(key, (lease) => console.log("leader", lease?.meta ?? ""), quit);
    }
  } catch (error) {
    if (!quit.signal.aborted) throw error;
  }
}

// In a bundle this module has the program's URL too. But there the code that imports it follows.
function isProgram() {
  try {
    const path = fileURLToPath(import.meta.url);
    return realpathSync(process.argv[1]) === path &&
      readFileSync(path, "utf8").trimEnd().endsWith("// isProgram looks for this last line.");
  } catch {
    return false; // a CommonJS bundle has no URL, and `node -e` no file
  }
}

if (isProgram()) main(process.argv.slice(2)); // isProgram looks for this last line.
