// A lock and an election through Tenure's JSON API, for Node 18.17 or later without any package.
//
//   export TENURE_HTTP=https://localhost:7421 TENURE_TOKEN_FILE=app.token NODE_EXTRA_CA_CERTS=app.token
//   node lock.mjs lock KEY SECONDS | campaign KEY ADDRESS | observe KEY
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";

const TTL_MS = 5000;
const base = `${process.env.TENURE_HTTP}/v1`;
const secret = readFileSync(process.env.TENURE_TOKEN_FILE, "utf8").trim().split(/\s/)[0];
const headers = { Authorization: `Bearer ${secret}`, "Content-Type": "application/json" };

// The status is 0 if no answer came: the request may then have been done.
async function call(verb, params, limitMs, signal) {
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), limitMs);
  try {
    signal = signal ? AbortSignal.any([signal, limit.signal]) : limit.signal;
    const body = JSON.stringify(params);
    const response = await fetch(`${base}/${verb}`, { method: "POST", headers, body, signal });
    return { status: response.status, ...(await response.json()) };
  } catch (error) {
    console.error(String(error.cause ?? error));
    return { status: 0 };
  } finally {
    clearTimeout(timer);
  }
}

// Waits in the key's queue, and then runs work, which must end when its signal is aborted.
// Returns false if the lease was lost.
async function hold(key, meta, signal, work) {
  const lease = { key, owner: `${hostname()}:${randomUUID()}` };
  let deadline;
  while (!lease.if_token) {
    signal.throwIfAborted();
    const sent = performance.now(); // a lease counts from before its request
    const ask = { ...lease, meta, ttl_ms: TTL_MS, wait_ms: 30000, stay: true };
    const reply = await call("acquire", ask, 40000, signal);
    if (reply.status === 200) {
      lease.if_token = reply.outcomes[0].token;
      deadline = sent + (reply.waited_ms ?? 0) + TTL_MS * 0.99;
    } else if (reply.status === 0 || reply.status === 409 || reply.status >= 502) {
      await sleep(200); // an acquire may be repeated
    } else {
      throw new Error(JSON.stringify(reply));
    }
  }
  const lost = new AbortController();
  const expireAt = (ms) => setTimeout(() => lost.abort(), ms - performance.now());
  let expiry = expireAt(deadline);
  const renewer = setInterval(async () => {
    const sent = performance.now();
    const { status } = await call("renew", { ...lease, ttl_ms: TTL_MS }, TTL_MS / 5);
    if (status === 200) {
      clearTimeout(expiry);
      deadline = Math.max(deadline, sent + TTL_MS * 0.99);
      expiry = expireAt(deadline).unref();
    } else if (status === 409) {
      lost.abort(); // only this is a "no"; after an error the deadline decides
    }
  }, TTL_MS / 5);
  try {
    if (performance.now() >= deadline) return false;
    await work(AbortSignal.any([signal, lost.signal]), lease.if_token);
    // Work that blocks the event loop keeps the timer from firing, so the clock decides.
    return !lost.signal.aborted && performance.now() < deadline;
  } finally {
    clearInterval(renewer);
    clearTimeout(expiry);
    await call("release", lease, TTL_MS); // last, and by token, so that it cannot end a later lease
  }
}

// Reports the leader's lease at once and after each change; null means that there is none.
async function observe(key, signal, report) {
  for (; !signal.aborted; await sleep(1000)) {
    const silent = new AbortController();
    const silence = setTimeout(() => silent.abort(), 25000); // a node sends a line every 10 s
    try {
      const response = await fetch(`${base}/observe?${new URLSearchParams({ key })}`, {
        headers,
        signal: AbortSignal.any([signal, silent.signal]),
      });
      if (!response.ok) throw new Error(await response.text());
      for await (const line of createInterface({ input: Readable.fromWeb(response.body) })) {
        silence.refresh();
        const event = line.startsWith("data: ") ? JSON.parse(line.slice(6)) : {};
        if (event.leases) report(event.leases[0]);
      }
    } catch (error) {
      console.error(String(error.cause ?? error));
    }
    clearTimeout(silence);
  }
}

const quit = new AbortController();
for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => quit.abort());
const workFor = (ms) => async (signal, token) => {
  console.log("started", token); // hand the token to whatever the work writes to
  await sleep(ms, null, { signal }).catch(() => {});
  console.log("stopped");
};
const [mode, key, value] = process.argv.slice(2);
try {
  if (mode === "lock") {
    process.exitCode = (await hold(key, "", quit.signal, workFor(value * 1000))) ? 0 : 1;
  } else if (mode === "campaign") {
    while (!quit.signal.aborted) await hold(key, value, quit.signal, workFor(2 ** 31 - 1));
  } else {
    await observe(key, quit.signal, (lease) => console.log("leader", lease?.meta ?? ""));
  }
} catch (error) {
  if (!quit.signal.aborted) throw error;
}
