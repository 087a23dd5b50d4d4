// Follows a key's lease over a stream of events, and moves on from a node that falls behind.
import { createInterface } from "node:readline";
import { clockMs } from "./clock.mjs";
import { asError, errorOf } from "./errors.mjs";
import { readReply } from "./reply.mjs";
import { backoff, clearTimeout, setTimeout, sleep } from "./timers.mjs";

/** @typedef {import("./calls.mjs").Calls} Calls */
/** @typedef {import("./credentials.mjs").Credentials} Credentials */
/** @typedef {import("./errors.mjs").OnError} OnError */
/** @typedef {import("./pool.mjs").Pool} Pool */
/** @typedef {import("./session.mjs").Session} Session */
/** @typedef {import("./types.mjs").Lease} Lease */

const CHECK_MS = 2500;

export class Observer {
  #calls; #pool; #credentials; #ttlMs; #onError;

  /**
   * @param {Calls} calls @param {Pool} pool @param {Credentials} credentials
   * @param {number} ttlMs @param {OnError} onError
   */
  constructor(calls, pool, credentials, ttlMs, onError) {
    this.#calls = calls;
    this.#pool = pool;
    this.#credentials = credentials;
    this.#ttlMs = ttlMs;
    this.#onError = onError;
  }

  /**
   * Yields the key's lease after each change. Like a holder, it outlasts a denial of up to a TTL,
   * in which the token can be replaced.
   * @param {{ ns: string, key: string }} names @param {AbortSignal} signal
   */
  async *follow(names, signal) {
    let deniedSince = Infinity;
    let reported; // each new stream begins with the present lease, which may be no change
    const path = `/v1/observe?${new URLSearchParams(names)}`;
    for (let failures = 0; ; await sleep(backoff(1000, failures++, 4000), null, { signal })) {
      try {
        this.#credentials.secret(); // a missing file would otherwise show as a bad certificate
      } catch (error) {
        this.#onError(asError(error));
        continue;
      }
      const connection = await this.#pool.take(signal);
      this.#pool.detach(connection);
      const silence = setTimeout(connection.close, 25000); // a node sends a line every 10 s
      signal.addEventListener("abort", connection.close);
      /** @type {{ lease?: Lease | null }} */
      const seen = {};
      const closed = new AbortController();
      this.#untilStale(names, seen, closed.signal).then(() => {
        this.#onError(new Error("observe: a node is silent, or a proxy holds its events back"));
        connection.close();
      }, () => {});
      try {
        signal.throwIfAborted();
        const response = await connection.send(path, this.#credentials.secret());
        if (response.statusCode !== 200) throw errorOf("observe", await readReply(response));
        failures = 0;
        deniedSince = Infinity;
        // Closing the connection emits an error, even after the loop has stopped listening.
        for await (const line of createInterface({ input: response }).on("error", () => {})) {
          silence.refresh();
          const event = line.startsWith("data: ") ? JSON.parse(line.slice(6)) : {};
          if (!event.leases) continue;
          const [lease] = event.leases;
          seen.lease = lease;
          if (summaryOf(lease) === reported) continue;
          reported = summaryOf(lease);
          yield lease;
        }
      } catch (error) {
        const { code } = Object(error), now = clockMs();
        if (code === "DENIED") deniedSince = Math.min(deniedSince, now);
        if (code === "DENIED" && now - deniedSince > this.#ttlMs) throw error;
        if (code === "INVALID") throw error;
        if (!signal.aborted) this.#onError(asError(error));
      } finally {
        signal.removeEventListener("abort", connection.close);
        closed.abort();
        clearTimeout(silence);
        connection.close();
      }
      if (!signal.aborted) this.#pool.suspect(connection.target);
    }
  }

  /**
   * Returns once a quiet stream has missed a change. A frozen node is as quiet as an unchanged key,
   * and behind a balancer no probe is sure to reach it. So this reads the key at any node.
   * @param {Session["names"]} names @param {{ lease?: Lease | null }} seen the stream's last event
   * @param {AbortSignal} signal
   */
  async #untilStale(names, seen, signal) {
    for (;;) {
      const { lease } = seen;
      await sleep(CHECK_MS, null, { signal });
      if (seen.lease !== lease) continue;
      const read = await this.#calls.holder(names, signal).catch(() => lease);
      if (summaryOf(read) === summaryOf(lease)) continue;
      await sleep(250 + this.#pool.roundTripMs, null, { signal }); // the event may be on its way
      if (seen.lease === lease) return;
    }
  }
}

/** @param {Lease | null} [lease] */
function summaryOf(lease) {
  return lease && [lease.token, lease.state, lease.meta, lease.meta_base64].join();
}
