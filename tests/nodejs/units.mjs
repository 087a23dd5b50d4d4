// Unit tests of the client's timers, waiters and pool. They need no cluster: `node units.mjs`.
import assert from "node:assert/strict";
import { once, setMaxListeners } from "node:events";
import http from "node:http";
import net from "node:net";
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

// Returns waiters for one key, whose tickets last 10 s and have the order of the list. `asks` has
// the wait_ms of each one whose call is due, by its number. `refuse` answers that call.
function lineOf(t, count, { waitSlots = 64, permits } = {}) {
  const clock = stopClock(t), lines = new Lines(), quit = new AbortController();
  const slots = { wait: new Slots(waitSlots), poll: new Slots(8), keep: new Slots(24) };
  const asks = new Map();
  const sessions = Array.from({ length: count }, () => new Session({ key: "hot" }));
  const waiters = sessions.map((session) =>
    new Waiter(lines, slots, session, { permits, ttlMs: 10000, until: Infinity }));
  setMaxListeners(0, quit.signal);
  t.after(() => quit.abort());
  let index = 0;
  const resume = (number) => waiters[number].nextTurn(quit.signal, () => false)
    .then((ms) => asks.set(number, ms), () => {});
  const refuse = (number, members) => {
    asks.delete(number);
    waiters[number].note({ index: String(++index), place: 0, clock_ms: clock.ms, sent: -Infinity,
      outcomes: [], ...members });
    resume(number);
  };
  const leave = (number) => {
    asks.delete(number);
    waiters[number].leave(true);
  };
  // Puts the calls that are under way back, as `Calls` does with obsolete ones.
  const dropObsolete = () => [...asks.keys()].filter((number) => waiters[number].isOutOfTurn())
    .forEach((number) => asks.delete(number) && resume(number));
  const due = async () => {
    await new Promise(setImmediate);
    return Object.fromEntries(asks);
  };
  waiters.forEach((_, number) => refuse(number));
  return { clock, slots, sessions, refuse, leave, dropObsolete, due };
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

test("a line is in the order of the log, and lapsed and unsure members hold up no others", () => {
  const lines = new Lines(), ranks = [];
  const members = [[10, 1], [9, 5], [10, 0], [8, 0, { mayBeLater: true }], [7, 0, { lapsesAt: -1 }],
    [11, 0, { lapsesAt: -1 }]].map(([index, place, rest], number) =>
    ({ index, place, lapsesAt: Infinity, setRank: (rank) => (ranks[number] = rank), ...rest }));
  for (const member of members) lines.join("a", member);
  lines.rank("a");
  assert.deepEqual(ranks, [2, 0, 1, 0, 0, 1]);
  lines.leave("a", members[1]);
  lines.rank("a");
  assert.deepEqual([ranks[0], ranks[2]], [1, 0]);
});

test("a waiter costs no more in a long line than in a short one", (t) => {
  const ranks = t.mock.method(Waiter.prototype, "setRank");
  const line = lineOf(t, 300);
  for (let number = 0; number < 300; number++) line.leave(number);
  assert.ok(ranks.mock.callCount() < 300 * 15, `${ranks.mock.callCount()} ranks were set`);

  let reads = 0;
  const lines = new Lines();
  for (let at = 0; at < 300; at++) lines.join("a", { get index() { return reads++, at; } });
  assert.ok(reads < 300 * 5, `${reads} positions were read`);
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

test("four waiters of a lock wait at a node, and the next follows when one leaves", async (t) => {
  const line = lineOf(t, 100);
  assert.deepEqual(await line.due(), { 0: 2500, 1: 2500, 2: 2500, 3: 2500 });
  line.leave(0);
  assert.deepEqual(await line.due(), { 1: 2500, 2: 2500, 3: 2500, 4: 2500 });
});

test("a waiter that leaves a long line moves up only its front", async (t) => {
  const line = lineOf(t, 100), { mock } = t.mock.method(Waiter.prototype, "setRank");
  for (let number = 0; number < 96; number++) line.leave(number);
  assert.ok(mock.callCount() <= 96 * 5, `${mock.callCount()} ranks`);
  const due = await line.due();
  assert.deepEqual([due[96], due[97], due[98], due[99]], [2500, 2500, 2500, 2500]);
});

test("a large semaphore uses all slots for waits", async (t) => {
  const line = lineOf(t, 100, { permits: [{ key: "hot", limit: 50 }] });
  assert.equal(Object.keys(await line.due()).length, 64);
});

for (const [limit, woken] of [[1, { 1: 1 }], [2, { 1: 1, 2: 1 }]]) {
  test(`without slots, the next ${limit} poll as soon as a waiter leaves`, async (t) => {
    const line = lineOf(t, 10, { waitSlots: 0, permits: [{ key: "hot", limit }] });
    assert.deepEqual(await line.due(), {});
    line.clock.ms++;
    line.leave(0);
    assert.deepEqual(await line.due(), woken);
  });
}

test("lapsed waiters draw their tickets one after another, and form a line again", async (t) => {
  const line = lineOf(t, 20);
  await line.due();
  line.clock.ms = 20000;
  line.dropObsolete();
  for (let number = 0; number < 20; number++) {
    const polls = Object.entries(await line.due()).filter(([, ms]) => ms === 1);
    assert.deepEqual(polls, [[String(number), 1]]);
    line.refuse(number);
  }
  line.leave(0);
  assert.deepEqual(await line.due(), { 1: 2500, 2: 2500, 3: 2500, 4: 2500 });
});

test("lapsed waiters poll eight at a time once a ticket has survived", async (t) => {
  const line = lineOf(t, 20);
  await line.due();
  line.clock.ms = 20000;
  line.dropObsolete();
  await line.due();
  line.refuse(0, { clock_ms: 3000 });
  assert.equal(Object.keys(await line.due()).join(), "0,1,2,3,4,5,6,7,8");
});

test("a line keeps its slots while younger waiters of other keys queue for one", async (t) => {
  const line = lineOf(t, 10, { waitSlots: 4 });
  await line.due();
  line.clock.ms++;
  line.slots.wait.request(() => {});
  line.leave(0);
  assert.deepEqual(await line.due(), { 1: 2500, 2: 2500, 3: 2500, 4: 2500 });
});

test("the oldest request gets the next slot", () => {
  const slots = new Slots(1), order = [];
  const [first, , gone, older] = [5, 5, 1, 1].map((since, number) =>
    slots.request(() => order.push(number), since));
  for (const slot of [gone, first, older]) slot.release();
  assert.deepEqual(order, [0, 3, 1]);
});

for (const [clock_ms, front] of [[10000, "0,1,2,3"], [10001, "1,2,3,4"]]) {
  test(`after ${clock_ms} ms of the cluster's clock, the front is ${front}`, async (t) => {
    const line = lineOf(t, 6);
    await line.due();
    line.refuse(0, { clock_ms });
    const isUnsure = clock_ms > 10000; // a wait may have drawn the ticket earlier than it says
    assert.equal(Object.keys(await line.due()).join(), isUnsure ? `0,${front}` : front);
  });
}

test("a waiter whose wait has failed stays at a node, and another joins it", async (t) => {
  const line = lineOf(t, 10);
  await line.due();
  line.sessions[0].unanswered++;
  line.refuse(0);
  assert.equal(Object.keys(await line.due()).join(), "0,1,2,3,4");
});

test("a waiter whose poll has failed keeps its turn, but holds up no other", async (t) => {
  const line = lineOf(t, 10);
  await line.due();
  line.sessions[4].unanswered++;
  line.refuse(4);
  assert.equal(Object.keys(await line.due()).join(), "0,1,2,3");
  line.leave(0);
  assert.equal(Object.keys(await line.due()).join(), "1,2,3,4,5");
});

test("waiters that a grant has passed over hold up no other", async (t) => {
  const line = lineOf(t, 10);
  await line.due();
  line.leave(2);
  assert.equal(Object.keys(await line.due()).join(), "0,1,3,4,5,6");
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
