// Unit tests of the client's timers, waiters and pool. They need no cluster: `node units.mjs`.
import assert from "node:assert/strict";
import { once, setMaxListeners } from "node:events";
import http from "node:http";
import { syncBuiltinESMExports } from "node:module";
import net from "node:net";
import os from "node:os";
import { performance } from "node:perf_hooks";
import { test } from "node:test";

import { Credentials } from "../../client/node/src/credentials.mjs";
import { Lines } from "../../client/node/src/lines.mjs";
import { Owners } from "../../client/node/src/owners.mjs";
import { Pool } from "../../client/node/src/pool.mjs";
import { Session } from "../../client/node/src/session.mjs";
import { Slots } from "../../client/node/src/slots.mjs";
import { after, backoff, sleep, waitAtMost } from "../../client/node/src/timers.mjs";
import { Waiter } from "../../client/node/src/waiter.mjs";

const never = () => new AbortController().signal;

// Returns a pool with one server for each status, which is its answer to probes.
async function poolOf(...statuses) {
  const urls = await Promise.all(statuses.map(async (status) => {
    const server = http.createServer((_, response) => response.writeHead(status).end());
    server.on("connection", (socket) => socket.unref());
    await once(server.listen(0, "127.0.0.1"), "listening");
    return new URL(`http://127.0.0.1:${server.unref().address().port}/${status}`);
  }));
  return new Pool(urls, new Credentials(), () => {});
}

// The client would take a clock that a test has set back for a suspend, if the uptime went on.
os.uptime = () => 0;
syncBuiltinESMExports();

// Stops the client's clock for this test. Timers still run in real time.
function stopClock(t) {
  const clock = { ms: 0 };
  Object.defineProperty(performance, "now", { value: () => clock.ms, configurable: true });
  t.after(() => delete performance.now);
  return clock;
}

// Returns the list to which each dial of this test adds its socket.
function recordDials(t, connect = net.createConnection) {
  const sockets = [];
  t.mock.method(http.Agent.prototype, "createConnection", (options) => {
    sockets.push(connect(options));
    return sockets.at(-1);
  });
  return sockets;
}

async function until(isMet) {
  while (!isMet()) await sleep(1);
}

// Returns a client's lines and slots. `join` adds waiters, which are numbered from 0. `due` returns
// the wait_ms of each one whose call is due, by its number. `refuse` answers that call.
function crowdOf(t, { first = 64, follower = 64 } = {}) {
  const clock = stopClock(t), lines = new Lines(), quit = new AbortController();
  const slots = { first: new Slots(first), follower: new Slots(follower), poll: new Slots(32) };
  const asks = new Map(), waiters = [];
  setMaxListeners(0, quit.signal);
  t.after(() => quit.abort());
  const resume = (number) => waiters[number].nextTurn(quit.signal)
    .then((ms) => asks.set(number, ms), () => {});
  const join = (count, key, permit) => {
    for (let i = 0; i < count; i++) {
      const session = new Session({ key: permit ? `semaphore/${waiters.length}` : key }, key);
      const request = { permits: permit && [{ key, ...permit }], ttlMs: 10000, until: Infinity };
      resume(waiters.push(new Waiter(lines, slots, session, request)) - 1);
    }
  };
  const refuse = (number) => {
    asks.delete(number);
    waiters[number].noteRefusal();
    resume(number);
  };
  const leave = (number) => {
    asks.delete(number);
    waiters[number].leave();
  };
  const due = async () => {
    await new Promise(setImmediate);
    return Object.fromEntries(asks);
  };
  return { clock, join, refuse, leave, due };
}

test("a pause doubles up to its limit, and jitter takes off up to half", () => {
  for (const [count, ms] of [[0, 100], [3, 800], [5000, 1000]]) {
    const pauses = Array.from({ length: 100 }, () => backoff(100, count, 1000));
    assert.ok(pauses.every((pause) => pause >= ms / 2 && pause <= ms) && new Set(pauses).size > 1);
  }
});

test("a time in the past is now, and one beyond the range is never", async () => {
  const fired = [];
  for (const ms of [-5, 2 ** 31, Infinity]) after(ms, () => fired.push(ms));
  await sleep(20);
  assert.deepEqual(fired, [-5]);
});

test("waitAtMost ends with its task or its time", async () => {
  const waits = [waitAtMost(1e6, sleep(1)), waitAtMost(1, new Promise(() => {}))];
  assert.notEqual(await Promise.race([Promise.all(waits), sleep(200, "late")]), "late");
});

test("a waiter costs no more in a long line than in a short one", (t) => {
  const crowd = crowdOf(t), { mock } = t.mock.method(Waiter.prototype, "moveToFront");
  crowd.join(300, "hot");
  for (let number = 0; number < 300; number++) crowd.leave(number);
  assert.ok(mock.callCount() < 300 * 20, `${mock.callCount()} moves`);
});

test("holds of one key get different owners, without a search", (t) => {
  const owners = new Owners();
  const lookups = [t.mock.method(Set.prototype, "has"), t.mock.method(Map.prototype, "get")];
  const loans = Array.from({ length: 300 }, () => owners.borrow("hot"));
  const count = lookups[0].mock.callCount() + lookups[1].mock.callCount();
  t.mock.restoreAll();
  assert.ok(count < 300 * 5, `${count} lookups`);
  assert.equal(new Set(loans.map(({ owner }) => owner)).size, 300);
  assert.equal(owners.borrow("cold").owner, loans[0].owner);
});

test("a key gets an owner again only if that was given back as reusable", () => {
  const owners = new Owners(), barred = new Set([owners.borrow("hot").owner]);
  for (let turn = 0; turn < 2500; turn++) {
    const first = owners.borrow("hot");
    first.giveBack(true);
    const { owner, giveBack } = owners.borrow("hot");
    assert.ok(owner === first.owner && !barred.has(owner));
    barred.add(owner);
    giveBack(false);
  }
});

test("17 waiters of a lock go to a node, and the next follows when one leaves", async (t) => {
  const crowd = crowdOf(t), waits = (from, count) =>
    Object.fromEntries(Array.from({ length: count }, (_, i) => [from + i, 2500]));
  crowd.join(100, "hot");
  assert.deepEqual(await crowd.due(), { 0: 1, ...waits(1, 16) });
  crowd.refuse(0);
  assert.deepEqual(await crowd.due(), waits(0, 17));
  crowd.leave(0);
  crowd.leave(50);
  assert.deepEqual(await crowd.due(), waits(1, 17));
});

for (const [permit, count] of [[{ limit: 8 }, 24], [{ limit: 8, weight: 3 }, 18],
  [{ limit: 1000 }, 80], [{ limit: 8, weight: "x" }, 17]]) {
  test(`${count} waiters with the permit ${JSON.stringify(permit)} go to a node`, async (t) => {
    const crowd = crowdOf(t, { follower: 100 });
    crowd.join(100, "hot", permit);
    assert.equal(Object.keys(await crowd.due()).length, count);
  });
}

test("readers stay behind a writer that waits in the process", async (t) => {
  const crowd = crowdOf(t);
  crowd.join(20, "hot");
  crowd.join(20, "hot", { limit: 1000 });
  assert.equal(Object.keys(await crowd.due()).length, 17);
});

test("long lines leave a slot for the first waiter of another key", async (t) => {
  const crowd = crowdOf(t);
  for (let key = 0; key < 10; key++) crowd.join(20, `hot/${key}`);
  crowd.join(1, "other");
  await crowd.due();
  crowd.refuse(200);
  assert.equal((await crowd.due())[200], 2500);
});

test("without slots only the first of a line polls, and the next when it leaves", async (t) => {
  const crowd = crowdOf(t, { first: 0, follower: 0 });
  crowd.join(10, "hot");
  assert.deepEqual(await crowd.due(), { 0: 1 });
  crowd.refuse(0);
  assert.deepEqual(await crowd.due(), {});
  crowd.clock.ms = 2500;
  while (!(0 in await crowd.due())) await sleep(10);
  assert.deepEqual(await crowd.due(), { 0: 1 });
  crowd.leave(0);
  assert.deepEqual(await crowd.due(), { 1: 1 });
});

test("the oldest request gets the next slot", () => {
  const slots = new Slots(1), order = [];
  const [first, gone, next] = [0, 1, 2, 3].map((number) => slots.request(() => order.push(number)));
  for (const slot of [gone, first, next]) slot.release();
  assert.deepEqual(order, [0, 2, 3]);
});

test("the pool finds the ready node, and reuses only open connections", async () => {
  const pool = await poolOf(503, 200), first = await pool.take(never());
  assert.equal(first.target.url.pathname, "/200");
  pool.put(first);
  assert.equal(await pool.take(never()), first);
  pool.put(first);
  first.close();
  assert.notEqual(await pool.take(never()), first);
});

test("an urgent caller goes first", async () => {
  const pool = await poolOf(200), order = [];
  await Promise.all([false, true].map((isUrgent) =>
    pool.take(never(), { isUrgent }).then(() => order.push(isUrgent))));
  assert.deepEqual(order, [true, false]);
});

test("a node that is not ready gets first attempts only", async () => {
  const pool = await poolOf(503), quit = new AbortController(), repeat = pool.take(quit.signal);
  await pool.take(never(), { needsReady: false });
  quit.abort();
  await assert.rejects(repeat, { name: "AbortError" });
  assert.match(pool.failure.message, /not ready: HTTP 503/);
});

test("after a failed call, 64 dials begin in a second, and more for a renewal", async (t) => {
  const pool = await poolOf(200), dials = recordDials(t), quit = new AbortController();
  stopClock(t);
  setMaxListeners(0, quit.signal);
  t.after(() => quit.abort());
  pool.suspect({});
  let servedCount = 0;
  for (let i = 0; i < 200; i++) pool.take(quit.signal).then(() => servedCount++, () => {});
  await until(() => servedCount >= 64);
  assert.equal(dials.length, 64);
  await pool.take(never(), { isUrgent: true });
  assert.ok(dials.length <= 80, `${dials.length} dials`);
});

test("without a failed call, the pool grows as fast as nodes answer", async (t) => {
  const pool = await poolOf(200);
  stopClock(t);
  const taken = await Promise.all(Array.from({ length: 100 }, () => pool.take(never())));
  assert.equal(new Set(taken).size, 100);
});

test("callers that give up at once do not dial once each", async (t) => {
  const pool = await poolOf(503), dials = recordDials(t, () => new net.Socket());
  const began = performance.now();
  for (let i = 0; i < 100; i++) {
    const quit = new AbortController(), taken = pool.take(quit.signal);
    await sleep(2);
    quit.abort();
    await assert.rejects(taken);
  }
  assert.ok(dials.length <= 8 + (performance.now() - began) / 50, `${dials.length} dials`);
});

test("a round dials each address once while connections are reset", async (t) => {
  const pool = await poolOf(200, 200, 200), quit = new AbortController(), perTurn = [];
  stopClock(t);
  let isNewTurn = true;
  const dials = recordDials(t, (options) => {
    if (isNewTurn) perTurn.push(0);
    isNewTurn = false;
    queueMicrotask(() => (isNewTurn = true));
    perTurn[perTurn.length - 1]++;
    return net.createConnection(options).on("connect", function () { this.resetAndDestroy(); });
  });
  const taken = pool.take(quit.signal);
  await until(() => dials.length >= 4);
  quit.abort();
  await assert.rejects(taken);
  assert.equal(Math.max(...perTurn), 3);
});

test("a dial that gets no answer makes way for a new one", async (t) => {
  const pool = await poolOf(200, 200), clock = stopClock(t), quit = new AbortController();
  const dials = recordDials(t, (options) =>
    net.createConnection({ ...options, host: "localhost", lookup: () => {} }));
  const taken = pool.take(quit.signal);
  await until(() => dials.length === 8);
  clock.ms = 1001;
  await until(() => dials.length > 8);
  quit.abort();
  await assert.rejects(taken);
  assert.equal(dials.filter((each) => !each.destroyed).length, 8);
  assert.ok(!dials.slice(0, 3).some((each) => each.destroyed), "an older dial was given up");
});
