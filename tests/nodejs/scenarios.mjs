// Programs for test_nodejs.py, each of which fails with an exception or ends by itself.
// Arguments: the client's path, the scenario, the token file, and the URLs.
import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import net from "node:net";
import { basename, dirname } from "node:path";
import { text } from "node:stream/consumers";
import timers from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";

const [library, scenario, tokenFile, ...urls] = process.argv.slice(2);
const { Tenure } = await import(library);
const connect = (options) =>
  new Tenure({ urls, tokenFile, ca: readFileSync(tokenFile), ...options });
const times = (count, run) => Promise.all(Array.from({ length: count }, (_, i) => run(i)));
const busy = { name: "KeyBusy" };
const overLimit = { name: "LeaseLost", cause: "max_hold" };

let dials = 0;
const dial = tls.connect;
tls.connect = (...args) => (dials++, dial(...args));
const warnings = [];
process.on("warning", ({ message }) => warnings.push(message));

// Lets the test act, and waits until it has.
async function handOver() {
  const alive = setInterval(() => {}, 1000), resumed = once(process, "SIGUSR2");
  console.log("started 0");
  await resumed;
  clearInterval(alive);
}

// Runs `work` while it holds so many keys. A lost one throws.
async function holding(tenure, count, work, options) {
  let entered = 0;
  const allEntered = Promise.withResolvers(), done = allEntered.promise.then(work);
  await times(count, (i) => tenure.hold(`held/${i}`, () => {
    if (++entered === count) allEntered.resolve();
    return done;
  }, options));
}

// Returns the URLs of a proxy to the first node. `intercept` may delay a request, or answer it.
async function proxy(intercept) {
  const server = http.createServer(async (request, response) => {
    const { url, method, headers } = request, body = await text(request);
    const forward = () => new Promise((resolve) => http.request(
      { host: "127.0.0.1", port: new URL(urls[0]).port, path: url, method, headers },
      async (reply) => url.startsWith("/v1/observe") ? reply.pipe(response) :
        resolve([reply.statusCode, await text(reply)]))
      .on("socket", (socket) => url.startsWith("/v1/observe") && socket.unref()).end(body));
    const [status, said] = await intercept(url, forward, response, body) ?? await forward();
    response.writeHead(status).end(said);
  }).on("connection", (socket) => socket.unref());
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  return [`http://127.0.0.1:${server.unref().address().port}`];
}

// Calls the first node, as an operator would.
async function post(verb, params) {
  if (verb === "release") params = { ...params, index: (await post("count", {})).index };
  const headers = { "Content-Type": "application/json",
    Authorization: `Bearer ${readFileSync(tokenFile, "utf8").split(/\s/)[0]}` };
  const url = `http://127.0.0.1:${new URL(urls[0]).port}/v1/${verb}`;
  const [reply] = await once(
    http.request(url, { method: "POST", headers }).end(JSON.stringify(params)), "response");
  assert.equal(reply.statusCode, 200);
  return JSON.parse(await text(reply));
}

function take(key) {
  return post("take", { key, owner: "other", ttl_ms: 600000 });
}

// Returns the owners in a key's queue, once it has that length.
async function untilQueued(key, count) {
  for (;; await sleep(50)) {
    const { waiters = [] } = await post("describe", { key });
    if (waiters.length === count) return waiters.map(({ owner }) => owner);
  }
}

await {
  async observer_throws() {
    await assert.rejects(connect().observe("free", (lease) => lease.meta), TypeError);
    await sleep(200); // the closed connection emits its error
  },

  async denied() {
    const copy = `${tokenFile}.copy`, soon = { signal: AbortSignal.timeout(20000) };
    writeFileSync(copy, readFileSync(tokenFile));
    const tenure = connect({ tokenFile: copy, ttlMs: 4000 });
    await assert.rejects(tenure.hold("job", ({ signal }) => {
      writeFileSync(copy, "wrong");
      return once(signal, "abort");
    }), { cause: "denied" });
    await assert.rejects(tenure.observe("job", assert.fail, soon), { code: "DENIED" });
    const onError = () => writeFileSync(copy, readFileSync(tokenFile));
    await assert.rejects(
      connect({ tokenFile: copy, onError }).observe("job", () => assert.fail("seen")), /seen/);
    await assert.rejects(tenure.observe("x".repeat(2000), assert.fail, soon), { code: "INVALID" });
  },

  async who() {
    const tenure = connect(), options = { waitMs: 0, permits: [{ key: "user", limit: 1 }] };
    const holder = new RegExp(`:${process.pid}:scenarios.mjs:`);
    await tenure.hold("job", async () => {
      await assert.rejects(tenure.hold("job", assert.fail, options), { holder, message: holder });
      await assert.rejects(tenure.hold("free", assert.fail, options), { ...busy, key: "user" });
    }, options);
  },

  // The gateway answers the first acquire and the first release itself.
  async gateway() {
    const answers = [[429, '{"error":{"code":429}}'], [504, "<html>"], [409, "{}"], [200, "null"]];
    for (const answer of answers) {
      const paths = new Set(["/v1/acquire", "/v1/release"]), errors = [];
      await connect({ urls: await proxy((path) => paths.delete(path) ? answer : null),
        onError: (error) => errors.push(error.message) }).hold("job", () => {}, { waitMs: 0 });
      assert.ok(errors.includes(`release: HTTP ${answer.join(" ")}`), errors.join());
    }
    await assert.rejects(connect({ urls: await proxy((path) => path === "/readyz" ? null :
      [404, "{}"]) }).hold("job", assert.fail), /404/);
  },

  // The first acquire reaches the node after its hold has ended.
  async late_grant() {
    let deliver;
    const tenure = connect({ ttlMs: 60000, urls: await proxy((path, forward) =>
      path !== "/v1/acquire" || deliver ? null : new Promise((answer) => {
        deliver = () => forward().then((reply) => (answer(reply), reply[1]));
      })) });
    await tenure.hold("job", () => {}, { waitMs: 0 });
    assert.match(await deliver(), /GRANTED/);
    await connect().hold("job", () => {}, { waitMs: 5000 });
  },

  // An outage of more than a TTL holds up the first acquire, and swallows its repeats.
  async stale_grant() {
    let outage, isOver = false;
    const tenure = connect({ ttlMs: 3000, urls: await proxy((path) => {
      if (path !== "/v1/acquire" || isOver) return null;
      return outage ? new Promise(() => {}) : (outage = sleep(3500).then(() => { isOver = true; }));
    }) });
    assert.ok(await tenure.hold("job", ({ isHeld }) => isHeld()));
  },

  async distant() {
    let probes = 0;
    const tenure = connect({ urls: await proxy((path) => {
      if (path === "/readyz") probes++;
      return sleep(1500);
    }) });
    await tenure.hold("job", () => sleep(8000));
    assert.ok(probes <= 48, `${probes} probes`);
  },

  async burst() {
    const tenure = connect();
    await tenure.hold("long", () => holding(tenure, 500, () => sleep(3000)));
    assert.ok(dials <= 128, `${dials} connections`);
  },

  // The wait outlasts the TTL of the lease and of the tickets.
  async waiters() {
    const tenure = connect(), { signal } = new AbortController();
    let waiters, inside = 0;
    await tenure.hold("hot", async () => {
      waiters = times(300, () => tenure.hold("hot", async () => {
        assert.equal(++inside, 1);
        await sleep(1);
        inside--;
      }, { signal }));
      inside++;
      await handOver();
      await tenure.hold("free", () => {}, { waitMs: 0 });
      inside--;
    });
    await waiters;
    assert.ok(dials <= 64, `${dials} connections`);
    assert.deepEqual(warnings, []);
  },

  // As many waiters as WAITERS says stand behind a holder, until the test lets them pass.
  async line() {
    const tenure = connect({ ttlMs: Number(process.env.TTL_MS ?? 10000) }), tokens = [];
    const count = Number(process.env.WAITERS), first = await tenure.acquire("hot");
    let inside = 0;
    const crowd = times(count, () => tenure.hold("hot", async ({ token }) => {
      assert.equal(++inside, 1);
      if (tokens.push(Number(token)) === 50) console.log("moving");
      await new Promise(setImmediate);
      inside--;
    }));
    await handOver();
    await first.release();
    await crowd;
    assert.equal(new Set(tokens).size, count);
    const { user, system } = process.cpuUsage();
    console.log("processor_ms", Math.round((user + system) / 1000));
  },

  // Another process holds the key.
  async only_waiters() {
    const tenure = connect();
    await times(Number(process.env.WAITERS), () => tenure.hold("hot", assert.fail));
  },

  async lone_waiter() {
    const tenure = connect(), first = await tenure.acquire("hot");
    let served = 0;
    const crowd = times(200, () => tenure.hold("hot", () => served++));
    await untilQueued("hot", 17);
    const lone = connect().hold("hot", () => served);
    await untilQueued("hot", 18);
    await first.release();
    assert.equal(await lone, 17);
    await crowd;
  },

  // Writers, readers and holders of several weights share a line, and nobody passes its front.
  async mixed_line() {
    const tenure = connect(), served = [];
    let used = 0;
    await times(300, (i) => {
      const weight = [1, 2, 1, 3, 6][i % 5], permit = { key: "pool", limit: 6, weight };
      const work = async () => {
        assert.ok((used += weight) <= 6, `${used} places are in use`);
        served.push(i);
        await sleep(1);
        used -= weight;
      };
      if (weight === 6) return tenure.hold("pool", work);
      if (weight === 1) return tenure.hold("pool", work, { limit: 6 });
      return tenure.hold(`job/${i}`, work, { permits: [permit] });
    });
    const inLine = served.filter((i) => [0, 2, 4].includes(i % 5)), sorted = [...inLine];
    sorted.sort((a, b) => a - b);
    assert.ok(inLine.every((i, turn) => sorted.indexOf(i) < turn + 22), `served: ${inLine}`);
  },

  // Waiters give up at a node and in the line. The others move up, and no ticket is left.
  async leaving_line() {
    const tenure = connect(), first = await tenure.acquire("hot"), quit = new AbortController();
    const aborted = times(100, () =>
      assert.rejects(tenure.hold("hot", assert.fail, quit), { name: "AbortError" }));
    const late = times(100, () => assert.rejects(tenure.hold("hot", assert.fail, { waitMs: 200 }),
      { ...busy, holder: /scenarios/ }));
    const patient = times(3, () => tenure.hold("hot", () => {}));
    await late;
    await untilQueued("hot", 17);
    quit.abort();
    await aborted;
    await untilQueued("hot", 3);
    await first.release();
    await patient;
    await tenure.hold("hot", () => {}, { waitMs: 0 });
  },

  // More callers than the front of a line has get a semaphore with room, however short their wait.
  async roomy_semaphore() {
    const tenure = connect();
    const locks = await times(300, (i) =>
      tenure.acquire("pool", { limit: 300, waitMs: [0, 1, Infinity][i % 3] }));
    await Promise.all(locks.map((lock) => lock.release()));
    for (const permits of [7, [null], [{ key: "pool", limit: 1, weight: 2 }]]) {
      await assert.rejects(tenure.hold("job", assert.fail, { permits }), { code: "INVALID" });
    }
  },

  // The proxy resets all calls until every ticket has expired.
  async expired_tickets() {
    let isDown = false;
    const sockets = new Set(), served = [];
    const tenure = connect({ ttlMs: 2000, urls: await proxy((_, __, { socket }) => {
      sockets.add(socket);
      return isDown ? new Promise(() => socket.destroy()) : null;
    }) });
    await take("hot");
    const crowd = times(100, (i) => tenure.hold("hot", () => served.push(i)));
    await untilQueued("hot", 17);
    isDown = true;
    for (const socket of sockets) socket.destroy();
    await untilQueued("hot", 0);
    await post("release", { key: "hot", owner: "other" });
    isDown = false;
    await crowd;
    assert.ok(served.every((number, turn) => number < turn + 17), `served: ${served}`);
  },

  // A poll reaches the node after its hold has ended, as when TCP sends it again after an outage.
  async late_ticket() {
    let deliver, delivered;
    const tenure = connect({ urls: await proxy((path, forward) => {
      if (path !== "/v1/acquire" || deliver) return null;
      return (delivered = new Promise((resolve) => (deliver = resolve)).then(forward));
    }) });
    await tenure.hold("job", () => {});
    await take("job");
    deliver();
    const [status, refusal] = await delivered;
    assert.equal(status, 409);
    await untilQueued("job", 0);
    const { clock_ms } = await post("describe", { key: "job" });
    assert.ok(clock_ms < JSON.parse(refusal).clock_ms + 10000, "the ticket has only expired");
  },

  // Meanwhile other holds begin, and are given up while their requests are under way.
  async slow() {
    const tenure = connect();
    await holding(tenure, 500, async () => {
      const before = dials;
      let count = 0;
      const impatient = setInterval(() => tenure.hold(`impatient/${count++}`, () => {},
        { signal: AbortSignal.timeout(500) }).catch(() => {}), 700);
      await handOver();
      clearInterval(impatient);
      assert.ok(dials - before <= 64, `${dials - before} new connections`);
    });
  },

  // Each earlier hold of a key moves the next to another owner, and so to another batch.
  async slow_owners() {
    const tenure = connect(), signal = AbortSignal.abort();
    times(24, (i) => times(i, () =>
      assert.rejects(tenure.hold(`held/${i}`, assert.fail, { signal }))));
    await holding(tenure, 24, handOver);
  },

  // Over a slow link these holds queue in the client for more than 5 s, and so do their releases.
  async queued() {
    await holding(connect({ ttlMs: 60000 }), 400, () => {}, { waitMs: 0 });
  },

  async namespace() {
    const billing = connect({ namespace: "billing" }), seen = new AbortController();
    await assert.rejects(billing.hold("report", assert.fail, { waitMs: 0 }), busy);
    await assert.rejects(billing.observe("report", (lease) => seen.abort(lease.owner), seen),
      { cause: "other" });
    await connect().hold("report", () => {}, { waitMs: 0 });
    for (const namespace of ["", null, 7]) assert.throws(() => connect({ namespace }), TypeError);
  },

  async unknown_options() {
    const tenure = connect(), typo = { nameSpace: "billing" };
    const refusal = { name: "TypeError", code: "INVALID", message: /has no option nameSpace/ };
    assert.throws(() => connect(typo), refusal);
    await assert.rejects(tenure.hold("job", assert.fail, typo), refusal);
    await assert.rejects(tenure.acquire("job", typo), refusal);
    await assert.rejects(tenure.acquire("job", { permits: [{ key: "all", ...typo }] }), refusal);
    await assert.rejects(tenure.holder("job", typo), refusal);
    await assert.rejects(tenure.observe("job", assert.fail, typo), refusal);
    await assert.rejects(tenure.hold("job", assert.fail, 5000), /must be an object/);
    assert.equal(await tenure.holder("job"), null);
  },

  // The work hangs until a rival has the key. The first holder has waited for more than its limit.
  async max_hold() {
    const tenure = connect({ ttlMs: 3600000 });
    const kinds =
      [{ maxHoldMs: 300 }, { maxHoldMs: 300, limit: 1 }, { maxHoldMs: 2500, ttlMs: 2000 }];
    await times(kinds.length, async (i) => {
      const key = `job/${i}`, { limit, maxHoldMs } = kinds[i];
      const before = await tenure.acquire(key, { limit });
      let freedAt = Infinity;
      const ended = assert.rejects(tenure.hold(key, async ({ token, signal, isHeld }) => {
        await tenure.hold(key, () => assert.ok(signal.aborted && !isHeld()), { limit });
        assert.ok(performance.now() - freedAt >= maxHoldMs, "the lease has ended early");
        if (limit) return;
        const { ended } = await post("describe", { key, why_token: token });
        assert.equal(ended[0].cause, "released");
      }, kinds[i]), overLimit);
      await sleep(600);
      freedAt = performance.now();
      await before.release();
      await ended;
    });
    for (const maxHoldMs of [0, -1, 9, 10.5, NaN, "300", null]) {
      await assert.rejects(tenure.acquire("job", { maxHoldMs }), /RangeError: maxHoldMs must/);
    }
  },

  // The node frees the key by itself, since a blocked event loop can send no release.
  async max_hold_blocked() {
    const tenure = connect({ ttlMs: 3600000 });
    const lock = await tenure.acquire("job", { maxHoldMs: 200 });
    assert.equal((await tenure.holder("job")).ttl_ms, 1203);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1300);
    assert.ok(!lock.isHeld());
    await assert.rejects(lock.release(), overLimit);
  },

  async max_hold_taken() {
    const lock = await connect({ ttlMs: 3600000 }).acquire("job", { maxHoldMs: 8000 });
    await take("job");
    await once(lock.signal, "abort");
    await assert.rejects(lock.release(), { name: "LeaseLost", cause: "taken" });
  },

  // Wherever the process is paused, the key is soon free, but not while the holder relies on it.
  async max_hold_renewals() {
    const maxHoldMs = 5000, askedAt = performance.now();
    let renewals = 0;
    const tenure = connect({ ttlMs: 3600000,
      urls: await proxy((path) => void (renewals += path === "/v1/renew")) });
    const lock = await tenure.acquire("job", { maxHoldMs }), grantedAt = performance.now();
    for (;; await sleep(100)) {
      const readAt = performance.now(), lease = await tenure.holder("job");
      if (!lock.isHeld()) break;
      assert.ok(performance.now() + lease.ms_left >= askedAt + maxHoldMs, "it ends early");
      assert.ok(readAt + lease.ms_left <= grantedAt + maxHoldMs + 2000, "it ends late");
    }
    assert.ok(renewals >= 2 && renewals <= 4, `${renewals} renewals`);
    await assert.rejects(lock.release(), overLimit);
  },

  async max_hold_in_outage() {
    let isDown = false;
    const tenure = connect({ urls: await proxy(() => isDown ? [503, ""] : undefined) });
    const lock = await tenure.acquire("job", { maxHoldMs: 500 });
    isDown = true;
    await once(lock.signal, "abort");
    await sleep(300);
    isDown = false;
    await connect().hold("job", async ({ isHeld }) => {
      assert.ok(!lock.isHeld());
      await assert.rejects(lock.release(), overLimit);
      assert.ok(isHeld());
    });
  },

  async variable() {
    for (process.env.TENURE_NAMESPACE of ["", "default"]) {
      await connect().hold("report", () => {}, { waitMs: 0 });
    }
    process.env.TENURE_NAMESPACE = "billing";
    await assert.rejects(connect().hold("report", () => {}, { waitMs: 0 }), busy);
    await connect({ namespace: "default" }).hold("report", () => {});
  },

  async wait_limit() {
    const tenure = connect();
    await tenure.hold("job", async ({ signal }) => {
      for (const waitMs of [0, 0.5, 300, 5500]) {
        const began = performance.now(), options = { waitMs, signal: AbortSignal.timeout(15000) };
        await assert.rejects(tenure.hold("job", assert.fail, options), busy);
        assert.ok(performance.now() - began >= waitMs);
      }
      assert.ok(!signal.aborted, "the limit has reached the work");
    }, { waitMs: 0 });
    await tenure.hold("job", () => {}, { waitMs: 0 }); // no ticket is in the way
    await times(2, () => tenure.hold("job", () => sleep(50), { waitMs: 2 ** 40 }));
    for (const waitMs of [-1, NaN, "5", null]) {
      await assert.rejects(tenure.hold("job", assert.fail, { waitMs }), RangeError);
    }
    await assert.rejects(tenure.hold("", assert.fail), { code: "INVALID" });
  },

  async outage() {
    const tenure = connect();
    await tenure.hold("job", () => {});
    await handOver();
    await times(200, (i) => assert.rejects(
      tenure.hold(`job/${i}`, assert.fail, { waitMs: 0, signal: AbortSignal.timeout(15000) }),
      { name: "Unavailable" }));
    assert.ok(dials <= 128, `${dials} connections`);
  },

  // The test takes one key of a batch.
  async batch() {
    const tenure = connect();
    await Promise.all([
      holding(tenure, 20, () => handOver().then(() => sleep(3000))),
      assert.rejects(tenure.hold("lost", ({ signal }) => once(signal, "abort")),
        { cause: "taken" }),
    ]);
  },

  async taken_late() {
    await assert.rejects(connect().hold("job", () => take("job")),
      { name: "LeaseLost", cause: "taken", code: "LEASE_LOST", message: /taken by other/ });
  },

  // The repeat finds the lease gone, which is no loss.
  async repeated_release() {
    let releases = 0;
    await connect({ urls: await proxy((path, forward) => path !== "/v1/release" || releases++ ?
      null : forward().then(() => [502, ""])) }).hold("job", () => {});
    assert.ok(releases > 1);
  },

  // An unanswered acquire does not explain why the first release finds the lease gone.
  async released_by_operator() {
    let acquires = 0;
    const tenure = connect({ urls: await proxy((path) =>
      path !== "/v1/acquire" || acquires++ ? null : [502, ""]) });
    await assert.rejects(tenure.hold("job", async () => {
      const { leases: [{ key, owner }] } = await post("owner", { key: "job" });
      await post("release", { key, owner });
    }), { name: "LeaseLost", cause: "released" });
  },

  async error_details() {
    await assert.rejects(connect({ namespace: "Billing" }).hold("job", assert.fail),
      { code: "INVALID", message: /namespace.*Billing.*must/ });
    await assert.rejects(connect().hold("\ud800", assert.fail),
      { code: "INVALID" });
  },

  async partial_token() {
    const copy = `${tokenFile}.copy`, whole = readFileSync(tokenFile);
    writeFileSync(copy, whole);
    const tenure = connect({ tokenFile: copy });
    for (const length of [3, 7, 70, 100]) {
      await tenure.hold("job", () => writeFileSync(copy, whole.subarray(0, length)), { waitMs: 0 });
    }
  },

  // The port first hangs up, and is silent once the token file has been corrected.
  async corrected_token() {
    const copy = `${tokenFile}.copy`, quit = new AbortController();
    const port = net.createServer((peer) => (quit.signal.aborted ? peer.unref() : peer.end()));
    await once(port.listen(0, "127.0.0.1").unref(), "listening");
    writeFileSync(copy, "");
    const tenure = connect({ urls: [`https://127.0.0.1:${port.address().port}`], tokenFile: copy,
      onError: (error) => quit.abort(error) });
    await assert.rejects(tenure.holder("job", quit), /does not begin with an access token/);
    writeFileSync(copy, readFileSync(tokenFile));
    await assert.rejects(tenure.hold("job", assert.fail, { waitMs: 0 }),
      ({ name, message }) => name === "Unavailable" && !message.includes("token"));
  },

  // The first call begins before the root has been written.
  async partial_root() {
    const copy = `${tokenFile}.copy`, whole = readFileSync(tokenFile);
    for (const length of [0, 100]) {
      writeFileSync(copy, whole.subarray(0, length));
      await connect({ tokenFile: copy, ca: undefined, onError: () => writeFileSync(copy, whole) })
        .hold("job", () => {}, { waitMs: 0 });
    }
  },

  // A new client refuses the file until it is corrected. One that runs keeps its last root.
  async damaged_root() {
    const copy = `${tokenFile}.copy`, whole = readFileSync(tokenFile, "utf8");
    const indented = whole.replaceAll("\n", "\n  ");
    writeFileSync(copy, indented);
    const tenure = connect({ tokenFile: copy, ca: undefined });
    await assert.rejects(tenure.hold("job", assert.fail),
      ({ code, message }) => code === "INVALID" && message.includes(copy));
    await connect({ tokenFile: copy }).hold("job", () => {}); // `ca` replaces the root
    writeFileSync(copy, `\ufeff${whole}`, "utf16le");
    await assert.rejects(connect({ tokenFile: copy }).hold("job", assert.fail, { waitMs: 0 }),
      ({ code, message }) => code === "INVALID" && message.includes(copy));
    writeFileSync(copy, whole);
    await tenure.hold("job", () => writeFileSync(copy, indented));
    await assert.rejects(tenure.observe("job", () => assert.fail("seen")), /seen/);
    await tenure.hold("job", () => {}, { waitMs: 0 }); // the observer has closed its connection
  },

  // Node keeps a signal of AbortSignal.any or AbortSignal.timeout alive while it has a listener.
  async signal_listeners() {
    const tenure = connect(), quit = new AbortController();
    await times(2, () => tenure.hold("job", () => {}, quit));
    assert.deepEqual(getEventListeners(quit.signal, "abort"), []);
    await tenure.hold("job", async ({ signal }) => {
      await tenure.hold("other", () => {}, quit);
      quit.abort();
      assert.ok(signal.aborted);
    }, quit);
  },

  async key_types() {
    const tenure = connect(), date = new Date();
    await tenure.hold(date.toISOString(), () =>
      assert.rejects(tenure.hold(date, assert.fail, { waitMs: 0 }), busy));
    await assert.rejects(tenure.hold(7, assert.fail), { name: "TypeError", code: "INVALID" });
  },

  async token_file() {
    const copy = `${tokenFile}.copy`;
    writeFileSync(copy, readFileSync(tokenFile));
    process.chdir(dirname(copy));
    const tenure = connect({ tokenFile: basename(copy) });
    process.chdir("/");
    await tenure.hold("job", () => rmSync(copy));
    await tenure.hold("job", () => writeFileSync(copy, ""), { waitMs: 0 });
    await tenure.hold("job", () => {}, { waitMs: 0 });
  },

  async default_root() {
    await connect({ ca: undefined }).hold("job", () => {}, { waitMs: 0 });
    await assert.rejects(
      connect({ ca: undefined }).observe("job", () => assert.fail("seen")), /seen/);
    const quit = new AbortController();
    await assert.rejects(connect({ ca: tls.rootCertificates[0], onError: (it) => quit.abort(it) })
      .holder("job", quit), /certificate/);
  },

  async memory() {
    const tenure = connect(), quit = new AbortController();
    const jobs = await times(50, (i) => tenure.hold(`job/${i}`, ({ signal }) => {
      const job = {};
      signal.addEventListener("abort", () => job);
      return new WeakRef(job);
    }, quit));
    await sleep(10);
    global.gc();
    assert.equal(jobs.filter((job) => job.deref()).length, 0);
    quit.abort();
  },

  // The first stream never tells of the change. Its comments keep the limit on silence away.
  async stale_observer() {
    let streams = 0;
    const tenure = connect({ urls: await proxy((path, _, response) => {
      if (!path.startsWith("/v1/observe") || streams++) return null;
      response.write('data: {"leases":[null]}\n\n');
      setInterval(() => response.write(":\n"), 10000).unref();
      return new Promise(() => {});
    }) });
    await assert.rejects(tenure.observe("job", (lease) => lease ? assert.fail("seen") : take("job"),
      { signal: AbortSignal.timeout(20000) }), /seen/);
  },

  // Calls are slow, and most of these waits end in the client's line.
  async crowd() {
    await take("job");
    const tenure = connect({ urls: await proxy((path) => path === "/v1/acquire" ?
      sleep(500) : null) });
    await times(300, () => assert.rejects(tenure.hold("job", assert.fail, { waitMs: 7000 }), busy));
  },

  async abort_in_outage() {
    const quit = new AbortController(), errors = [];
    const tenure = connect({ onError: ({ name }) => errors.push(name), urls: await proxy((path) =>
      path === "/readyz" ? null : new Promise(() => quit.abort())) });
    await assert.rejects(tenure.hold("job", assert.fail, quit), { name: "AbortError" });
    assert.ok(!errors.includes("Unavailable"), "it has waited for the withdrawal to fail");
  },

  async bad_handlers() {
    for (const onError of [null, assert.fail, async () => assert.fail()]) {
      let requests = 0;
      await connect({ onError, urls: await proxy(() => requests++ ? null : [503, ""]) })
        .hold("job", () => {});
    }
    assert.throws(() => connect({ onError: "log" }), TypeError);
  },

  async rare_yields() {
    await connect({ ttlMs: 3000 }).hold("job", async ({ isHeld }) => {
      for (let i = 0; i < 8 && isHeld(); i++) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1050);
        await new Promise(setImmediate);
      }
    }).catch(({ cause }) => assert.equal(cause, "paused"));
  },

  async fake_timers() {
    for (const name of ["setTimeout", "clearTimeout", "setInterval", "clearInterval"]) {
      global[name] = timers[name] = () => {};
    }
    assert.equal(await connect().hold("job", () => 42), 42);
  },

  async only_v1() {
    const tenure = connect({ urls: await proxy((path) => path === "/readyz" ? [404, ""] : null) });
    await assert.rejects(tenure.observe("job", () => assert.fail("seen"),
      { signal: AbortSignal.timeout(20000) }), /seen/);
  },

  async handle() {
    const tenure = connect(), quit = new AbortController(), first = await tenure.acquire("job");
    const disposing = first[Symbol.asyncDispose]();
    assert.deepEqual([first.isHeld(), first.signal.reason?.name], [false, "AbortError"]);
    await disposing;
    assert.equal(await tenure.holder("job"), null);
    assert.equal((await tenure.hold("job", ({ signal }) => signal)).reason.name, "AbortError");
    const second = await tenure.acquire("job", quit);
    await first.release();
    quit.abort();
    assert.ok(second.signal.aborted);
    assert.equal((await tenure.holder("job")).token, second.token);
    await take("job");
    await assert.rejects(second.release(), { cause: "taken" });
    await second.release();
  },

  // The listener's call is the second, so only the program's own call throws.
  async release_in_listener() {
    const lock = await connect().acquire("job"), again = Promise.withResolvers();
    lock.signal.onabort = () => again.resolve(lock.release());
    await take("job");
    await Promise.all([assert.rejects(lock.release(), { cause: "taken" }), again.promise]);
  },

  async own_ttl() {
    const tenure = connect({ ttlMs: 60000 });
    await tenure.hold("long", () => tenure.hold("short", async () => {
      await sleep(5500);
      assert.equal((await tenure.holder("short")).ttl_ms, 5000);
      assert.equal((await tenure.holder("long")).ttl_ms, 60000);
    }, { ttlMs: 5000 }));
    await assert.rejects(tenure.acquire("job", { ttlMs: 10 }), RangeError);
    for (const bad of [5000, () => {}]) await assert.rejects(tenure.acquire("job", bad), TypeError);
  },

  async semaphore() {
    const tenure = connect(), enter = (limit) => tenure.acquire("pool", { limit, waitMs: 0 });
    const [first, second] = await times(2, () => enter(2));
    await assert.rejects(enter(2), { code: "KEY_BUSY", key: "pool" });
    await first.release();
    await (await enter(2)).release();
    await second.release();
    for (const limit of [0, 1.5, "2", null]) await assert.rejects(enter(limit), RangeError);
    await assert.rejects(tenure.acquire(""), { code: "INVALID", message: /^acquire: [^{]+$/ });
  },
}[scenario]();
console.log("dials", dials);
