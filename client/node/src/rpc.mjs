// Repeats a call until a node decides it.
import { clockMs } from "./clock.mjs";
import { asError, errorOf, withHint } from "./errors.mjs";
import { isDefinite, readReply } from "./reply.mjs";
import { ATTEMPT_MS, after, backoff, clearTimeout, setTimeout } from "./timers.mjs";

/** @typedef {import("./connection.mjs").Connection} Connection */
/** @typedef {import("./credentials.mjs").Credentials} Credentials */
/** @typedef {import("./errors.mjs").OnError} OnError */
/** @typedef {import("./pool.mjs").Pool} Pool */
/** @typedef {import("./reply.mjs").Reply} Reply */
/** @typedef {import("./session.mjs").Session} Session */

/** @typedef {{ wait_ms?: number, ttl_ms?: number, [name: string]: unknown }} Params */

const LATE_MS = 50000; // after that, for a frozen node to wake up and report a grant

export class Rpc {
  #pool; #credentials; #ttlMs; #onError;

  /**
   * @param {Pool} pool @param {Credentials} credentials
   * @param {number} ttlMs @param {OnError} onError
   */
  constructor(pool, credentials, ttlMs, onError) {
    this.#pool = pool;
    this.#credentials = credentials;
    this.#ttlMs = ttlMs;
    this.#onError = onError;
  }

  /**
   * Repeats a request until a node answers 200 or 409. A slow attempt stays open beside the next:
   * it may still succeed, and hanging up on a wait would give up the place in the queue.
   * @param {Session} session @param {string} verb @param {Params} params
   * @param {AbortSignal} signal
   * @returns {Promise<Reply>}
   */
  call(session, verb, params, signal) {
    const pauseMsMax = Math.min((params.ttl_ms ?? this.#ttlMs) / 4, 4000);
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
        const number = ++attempts, secret = this.#credentials.secret();
        const connection = await this.#pool.take(done.signal,
          { isUrgent: verb === "renew", needsReady: session.attempts.size + failures > 0 });
        if (done.signal.aborted) return this.#pool.put(connection);
        const dueMs = (params.wait_ms ?? 0) + Math.min(this.#pool.roundTripMs, pauseMsMax);
        timer = after(dueMs + backoff(1500, silences, pauseMsMax), () => {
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
        const pauseMs = isOvertaken ? 0 : backoff(100, failures++, pauseMsMax / 2);
        timer = after(reply.sent + pauseMs - clockMs(), () => attempt().catch(fail));
        if (isOvertaken) return;
        session.failure = errorOf(verb, reply);
        if (reply.status === 401) withHint(session.failure, this.#credentials.fault);
        const isRotated =
          [401, 403].includes(reply.status) && secret !== this.#credentials.secret();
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
    // A node drops a wait whose client has hung up, but may have answered a try or a poll by then.
    // Those stay open, so that the client hears of a late grant or ticket and can give it up.
    const isTry = verb === "acquire" && (params.wait_ms ?? 0) <= 1;
    const limit = setTimeout(() => {
      this.#pool.detach(connection);
      connection.closeAfter(isTry ? LATE_MS : 0);
    }, timeout_ms + 1000).unref();
    const body = JSON.stringify({ ...session.names, index: session.index, timeout_ms, ...params });
    /** @type {Reply} */
    const reply = { status: 0, sent: clockMs(), outcomes: [] };
    session.unanswered++;
    if (verb === "release") session.unansweredReleases++;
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
      if (verb === "release") session.unansweredReleases--;
      this.#pool.noteAnswer(reply.sent);
      this.#pool.put(connection);
    } else if (!connection.isClosed) {
      connection.close();
      this.#pool.suspect(connection.target);
    }
    return reply;
  }
}
