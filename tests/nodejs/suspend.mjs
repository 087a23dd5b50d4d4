// A lease on a machine that is suspended: the wall clock and the uptime go on, and the monotonic
// clock does not. It has a process of its own, since it replaces clocks before the client loads.
import assert from "node:assert/strict";
import { once } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { performance } from "node:perf_hooks";
import { test } from "node:test";

const HOUR_MS = 3600000;
const { now } = Date, { uptime } = os;
let setMs = 0, suspendedMs = 0;
Date.now = () => now() + setMs + suspendedMs;
os.uptime = () => uptime() + suspendedMs / 1000;
syncBuiltinESMExports();

const { Grant } = await import("../../client/node/src/grant.mjs");
const grant = () => new Grant({ label: "job" }, performance.now() + suspendedMs, HOUR_MS, Infinity);

test("a lease outlasts a change of the wall clock, and a short suspend", () => {
  const lease = grant();
  for (setMs of [2 * HOUR_MS, -2 * HOUR_MS]) assert.ok(lease.isHeld());
  suspendedMs += HOUR_MS / 2;
  assert.ok(lease.isHeld());
  lease.end();
});

test("a suspend of under a second counts on Linux", () => {
  const lease = new Grant({ label: "job" }, performance.now() + suspendedMs, 900, Infinity);
  suspendedMs += 950;
  assert.ok(!lease.isHeld());
  lease.end();
});

test("a suspend beyond the TTL ends a lease, even unasked", { timeout: 30000 }, async (t) => {
  const asked = grant(), unasked = grant();
  t.after(() => [asked, unasked].forEach((lease) => lease.end()));
  suspendedMs += HOUR_MS;
  assert.ok(!asked.isHeld());
  await once(unasked.ended, "abort");
  assert.equal(unasked.ended.reason.cause, "paused");
});
