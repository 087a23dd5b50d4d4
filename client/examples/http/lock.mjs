// Locks, semaphores and elections through Tenure's JSON API, for Node 18.17 or later without any
// package. Copy this file into your program and import it:
//
//   const tenure = new Tenure({ urls: ["https://a:7421", "https://b:7421"], tokenFile, ca });
//   await tenure.hold("deploy", async ({ token, signal }) => { ... });
//
// Or run it:
//
//   export TENURE_HTTP=https://a:7421,https://b:7421 TENURE_TOKEN_FILE=app.token
//   export NODE_EXTRA_CA_CERTS=app.token TENURE_TTL_MS=10000
//   node lock.mjs lock KEY SECONDS | campaign KEY ADDRESS | observe KEY
import { randomUUID } from "node:crypto";
import { lookup } from "node:dns/promises";
import { existsSync, readFileSync, realpathSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { hostname } from "node:os";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export class LeaseLost extends Error {}

export class Tenure {
  #servers; #tokenFile; #ca; #ttlMs; #onError;
  #idle = []; // connections that no hold uses
  #waiting = new Set(); // callbacks that want a connection
  #dialing = false;
  #turn = 0;

  // `urls` are nodes or load balancers. `ca` is the root to trust, such as the token file's
  // content. `onError` hears of the failures that are retried.
  constructor({ urls, tokenFile, ca, ttlMs = 10000, onError = () => {} }) {
    this.#servers = urls.map((url) => ({ url: new URL(url), addresses: [] }));
    if (!urls.length || !this.#servers.every(({ url }) => /^https?:$/.test(url.protocol))) {
      throw new TypeError("urls must be one or more http:// or https:// URLs");
    }
    if (!Number.isInteger(ttlMs) || ttlMs < 1000) {
      throw new RangeError("ttlMs must be a whole number of at least 1000");
    }
    [this.#tokenFile, this.#ca, this.#ttlMs, this.#onError] = [tokenFile, ca, ttlMs, onError];
  }

  // Waits in the key's queue, runs work({ token, signal, isHeld }), and returns its result. The
  // work must end when its signal is aborted. Throws LeaseLost if the lease ended first.
  async hold(key, work, { meta, permits, signal = new AbortController().signal } = {}) {
    const owner = `${hostname()}:${randomUUID()}`;
    // Between calls the session also has `connection`, the one that answered last.
    const session = { names: { key, owner }, index: "0", connections: new Set() };
    try {
      // The waits are short, so that a silent node is noticed while the ticket still lives.
      const wait_ms = Math.floor(Math.min(this.#ttlMs, 10000) / 4);
      const ask = { meta, permits, ttl_ms: this.#ttlMs, wait_ms, stay: true };
      let reply;
      while ((reply = await this.#call(session, "acquire", ask, signal)).status !== 200) {
        await sleep(100); // a key that is being torn down is refused at once
      }
      session.names.if_token = reply.outcomes[0].token;
      return await this.#run(session, reply.sent + (reply.waited_ms ?? 0), work, signal);
    } catch (error) {
      if (error instanceof LeaseLost) await this.#explain(session, error);
      throw error;
    } finally {
      await this.#leave(session);
    }
  }

  // Calls report(lease) at once and after each change, with null while the key has no lease.
  async observe(key, report, { signal = new AbortController().signal } = {}) {
    for (; ; await sleep(1000, null, { signal })) {
      const connection = await this.#connect(signal);
      const silence = setTimeout(connection.close, 25000); // a node sends a line every 10 s
      signal.addEventListener("abort", connection.close);
      try {
        const path = `/v1/observe?${new URLSearchParams({ key })}`;
        const response = await connection.send(path, this.#secret());
        if (response.statusCode !== 200) throw new Error(await text(response));
        for await (const line of createInterface({ input: response })) {
          silence.refresh();
          const event = line.startsWith("data: ") ? JSON.parse(line.slice(6)) : {};
          if (event.leases) report(event.leases[0]);
        }
      } catch (error) {
        if (!signal.aborted) this.#onError(error);
      }
      signal.removeEventListener("abort", connection.close);
      clearTimeout(silence);
      connection.close();
    }
  }

  // Runs the work while it renews the lease, which counts from `sent`.
  async #run(session, sent, work, signal) {
    const ended = new AbortController();
    let deadline, expiry, renewingSince;
    // If no renewal began in time, this process is at fault, and not the network.
    const lose = (cause = renewingSince < deadline - this.#ttlMs / 4 ? "unreachable" : "paused") =>
      ended.abort(new LeaseLost(`the lease on ${session.names.key} was lost`, { cause }));
    const extend = (from) => {
      clearTimeout(expiry);
      renewingSince = Infinity;
      deadline = from + this.#ttlMs * 0.99;
      expiry = setTimeout(lose, deadline - performance.now());
    };
    // Work that blocks the event loop keeps the timer from firing, so the clock decides.
    const isHeld = () => {
      if (performance.now() >= deadline) lose();
      return !ended.signal.aborted;
    };
    const renew = async () => {
      while (await sleep(this.#ttlMs / 4, true, { signal: ended.signal }).catch(() => false)) {
        renewingSince = Math.min(renewingSince, performance.now());
        const reply = await this.#call(session, "renew", { ttl_ms: this.#ttlMs }, ended.signal)
          .catch((error) => void (ended.signal.aborted || this.#onError(error)));
        if (reply?.status === 200 && isHeld()) extend(reply.sent);
        if (reply?.status === 409) lose("ended"); // only this is a "no"; else the deadline decides
      }
    };
    extend(sent);
    renew();
    try {
      if (!isHeld()) throw ended.signal.reason;
      const token = session.names.if_token;
      const result = await work({ token, signal: AbortSignal.any([signal, ended.signal]), isHeld });
      if (!isHeld()) throw ended.signal.reason;
      return result;
    } catch (error) {
      throw !isHeld() && error?.name === "AbortError" ? ended.signal.reason : error;
    } finally {
      ended.abort();
      clearTimeout(expiry);
    }
  }

  // Asks the node that refused a renewal how the lease ended. The work has stopped by now.
  async #explain({ names, connection, connections }, error) {
    if (error.cause !== "ended" || !connection) return;
    const asked = { names: { key: names.key, why_token: names.if_token }, connections };
    const limit = setTimeout(connection.close, 1000);
    const [end] = (await this.#post(asked, connection, "describe", this.#secret())).ended ?? [];
    clearTimeout(limit);
    if (end) Object.assign(error, { cause: end.cause, taker: end.taker });
  }

  // Gives up the lease, or else the ticket and a grant that may be under way. If no node answers,
  // they end by their TTL.
  async #leave(session) {
    const closeOthers = () => session.connections.forEach((connection) => {
      if (connection !== session.connection) connection.close();
    });
    closeOthers();
    try {
      const signal = AbortSignal.timeout(Math.min(this.#ttlMs, 5000));
      const verbs = session.names.if_token ? ["release"] : ["withdraw", "release"];
      for (const verb of session.asked ? verbs : []) await this.#call(session, verb, {}, signal);
    } catch (error) {
      this.#onError(error);
    }
    closeOthers();
    if (session.connection) this.#idle.push(session.connection);
  }

  // Repeats a write until a node answers 200 or 409. Each attempt carries the `index` of the last
  // reply, so that a late one cannot undo a later one. A slow attempt stays open beside the next:
  // it may still succeed, and hanging up on a wait would give up the place in the queue.
  #call(session, verb, params, signal) {
    return new Promise((resolve, reject) => {
      const done = new AbortController();
      let timer, latest;
      const finish = (settle, value) => {
        done.abort();
        clearTimeout(timer);
        signal.removeEventListener("abort", cancel);
        settle(value);
      };
      const cancel = () => finish(reject, signal.reason);
      const attemptIn = (ms) => {
        clearTimeout(timer);
        timer = setTimeout(() => attempt().catch((error) => finish(reject, error)), ms);
      };
      const attempt = async () => {
        const secret = this.#secret();
        let connection = session.connection;
        session.connection = latest = null;
        latest = connection ??= await this.#connect(done.signal);
        session.asked = true;
        attemptIn((params.wait_ms ?? 0) + Math.min(this.#ttlMs / 4, 1000));
        const reply = await this.#post(session, connection, verb, secret, params);
        const isDecided = reply.status === 200 || reply.status === 409;
        const isOvertaken = reply.error?.status === "OVERTAKEN";
        if (done.signal.aborted) return connection.close();
        // On a slow link every answer is that of an earlier attempt, and the next needs its index.
        if (isDecided || isOvertaken) session.index = reply.index ?? reply.error.index;
        if (!isDecided && connection !== latest) return connection.close();
        if (isDecided || isOvertaken) {
          session.connection = connection;
          return isDecided ? finish(resolve, reply) : attemptIn(0);
        }
        connection.close();
        const error = new Error(`${verb}: ${reply.status} ${JSON.stringify(reply.error)}`);
        const isRotated = [401, 403].includes(reply.status) && secret !== this.#secret();
        if (reply.status !== 0 && reply.status < 502 && !isRotated) throw error;
        this.#onError(error);
        attemptIn(100);
      };
      if (signal.aborted) return cancel();
      signal.addEventListener("abort", cancel);
      attempt().catch((error) => finish(reject, error));
    });
  }

  // The status is 0 if no answer came: the request may then have been done.
  async #post(session, connection, verb, secret, params = {}) {
    const body = JSON.stringify({ ...session.names, index: session.index, ...params });
    const sent = performance.now(); // a lease counts from before its request
    const limit = setTimeout(connection.close, 15000);
    // The idle connections may lead to the same failed node.
    const suspect = () => this.#idle.splice(0).forEach((idle) => idle.close());
    const slow = setTimeout(suspect, (params.wait_ms ?? 0) + 500);
    session.connections.add(connection);
    try {
      const response = await connection.send(`/v1/${verb}`, secret, body);
      return { ...JSON.parse(await text(response)), status: response.statusCode, sent };
    } catch (error) {
      suspect();
      return { status: 0, error: error.message };
    } finally {
      session.connections.delete(connection);
      [limit, slow].forEach(clearTimeout);
    }
  }

  // The file is read for each request, so that the token can be replaced.
  #secret() {
    return readFileSync(this.#tokenFile, "utf8").trim().split(/\s/)[0];
  }

  // Returns a connection to a node that was ready.
  async #connect(signal) {
    signal.throwIfAborted();
    return this.#idle.pop() ?? new Promise((resolve, reject) => {
      const cancel = () => this.#waiting.delete(take) && reject(signal.reason);
      const take = (connection) => {
        this.#waiting.delete(take);
        signal.removeEventListener("abort", cancel);
        resolve(connection);
      };
      signal.addEventListener("abort", cancel);
      this.#waiting.add(take);
      if (!this.#dialing) this.#dial();
    });
  }

  // Tries the addresses in turn while anybody waits. Each round opens more connections, and the
  // useless ones stay open for a while, since a balancer may prefer the node that has fewest.
  async #dial() {
    this.#dialing = true;
    const unused = new Set();
    let wake;
    const probe = async (connection) => {
      unused.add(connection);
      setTimeout(() => unused.delete(connection) && connection.close(), 3000).unref();
      const response = await connection.send("/readyz");
      const said = await text(response);
      if (response.statusCode !== 200) throw new Error(`a node is not ready: ${said.trim()}`);
      const [take] = this.#waiting;
      if (take && unused.delete(connection)) take(connection);
      if (!this.#waiting.size) wake();
    };
    for (let round = 0; this.#waiting.size; round++) {
      const lookups = Promise.all(this.#servers.map((server) => this.#lookUp(server)));
      const known = () => this.#servers.flatMap(({ url, addresses }) =>
        addresses.map(({ address }) => [url, address]));
      if (!known().length) await Promise.race([lookups, sleep(300, null, { ref: false })]);
      const targets = known();
      const count = targets.length && this.#waiting.size + 2 ** (round % 5) - 1;
      for (let i = 0; i < count; i++) {
        const connection = this.#open(...targets[this.#turn++ % targets.length]);
        probe(connection).catch((error) => unused.has(connection) && this.#onError(error));
      }
      await new Promise((resolve) => setTimeout((wake = resolve), 500));
    }
    unused.forEach((connection) => unused.delete(connection) && connection.close());
    this.#dialing = false;
  }

  // While a lookup is slow or fails, the last addresses stay in use.
  #lookUp(server) {
    return (server.lookup ??= lookup(server.url.hostname.replace(/^\[|\]$/g, ""), { all: true })
      .then((addresses) => (server.addresses = addresses), this.#onError)
      .finally(() => (server.lookup = null)));
  }

  // An agent with one socket, so that a balancer keeps its requests at one node.
  #open(url, address) {
    const { Agent, request } = url.protocol === "https:" ? https : http;
    const agent = new Agent({ keepAlive: true, maxSockets: 1, ca: this.#ca });
    const send = (path, secret, body) => new Promise((resolve, reject) => {
      const headers = { Host: url.host, "Content-Type": "application/json" };
      if (secret) headers.Authorization = `Bearer ${secret}`;
      const options = { agent, headers, host: address, port: url.port, method: body && "POST" };
      request({ ...options, path: url.pathname.replace(/\/$/, "") + path }, resolve)
        .on("error", reject).end(body);
    });
    return { send, close: () => agent.destroy() };
  }
}

async function main(mode, key, value) {
  const { TENURE_HTTP = "", TENURE_TOKEN_FILE, TENURE_TTL_MS = 10000 } = process.env;
  const tenure = new Tenure({ urls: TENURE_HTTP.split(","), tokenFile: TENURE_TOKEN_FILE,
    ttlMs: Number(TENURE_TTL_MS), onError: (error) => console.error(String(error)) });
  const quit = new AbortController();
  for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => quit.abort());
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
      process.exitCode = await holdFor(value * 1000);
    } else if (mode === "campaign") {
      while (!quit.signal.aborted) await holdFor(2 ** 31 - 1, value);
    } else {
      await tenure.observe(key, (lease) => console.log("leader", lease?.meta ?? ""), quit);
    }
  } catch (error) {
    if (!quit.signal.aborted) throw error;
  }
}

const program = process.argv[1] ?? "";
if (existsSync(program) && realpathSync(program) === fileURLToPath(import.meta.url)) {
  await main(...process.argv.slice(2));
}
