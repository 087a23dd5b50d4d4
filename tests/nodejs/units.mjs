// Unit tests of the client's timers, lines and pool. They need no cluster: `node units.mjs`.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";

import { Credentials } from "../../client/node/src/credentials.mjs";
import { Lines } from "../../client/node/src/lines.mjs";
import { Pool } from "../../client/node/src/pool.mjs";
import { after, backoff, sleep, waitAtMost } from "../../client/node/src/timers.mjs";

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

test("a line is in the order of the log, and wakes only its next first", () => {
  const lines = new Lines(), woken = [];
  const join = (name, index, place) =>
    lines.join(name, { index, place }, () => woken.push(`${index}.${place}`), 1);
  const all = [join("a", "10", 1), join("a", "9", 5), join("a", "10", 0), join("b", "11", 0)];
  assert.deepEqual(all.map((each) => each.isBehind()), [true, false, true, false]);
  for (const number of [0, 1, 1]) all[number].leave();
  assert.deepEqual(woken, ["10.0"]);
  assert.ok(!all.some((each) => each.isBehind()));
});

test("a line with permits wakes several at its front", () => {
  const lines = new Lines(), woken = [];
  const [first] = [1, 2, 3, 4].map((place) =>
    lines.join("a", { index: "1", place }, () => woken.push(place), 2));
  first.leave();
  assert.deepEqual(woken, [2, 3]);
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
