// Programs for test_nodejs_seeded.py, whose calls, TTLs and delays are drawn.
// Arguments: the program, the seed, the rounds, the token file, and a node's URL.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { performance } from "node:perf_hooks";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import { Tenure } from "../../client/node/tenure.mjs";

const [program, seed, rounds, tokenFile, nodeUrl] = process.argv.slice(2);
const connect = (url) => new Tenure({ urls: [url], tokenFile, ca: readFileSync(tokenFile) });
const times = (count, run) => Promise.all(Array.from({ length: count }, (_, i) => run(i)));

// Returns a function that draws integers below its argument. Each name has a series of its own.
function dice(name) {
  let count = 0;
  return (bound) =>
    createHash("sha256").update(`${seed} ${name} ${count++}`).digest().readUInt32BE() % bound;
}

// A proxy that delays the replies. It notes when the node last granted or renewed a lease.
async function slowProxy(delayMs) {
  const proxy = { answeredAt: 0, renewals: 0 };
  const server = http.createServer(async (request, response) => {
    const { url: path, method, headers } = request, body = await text(request);
    const [reply] = await once(http.request(
      { host: "127.0.0.1", port: new URL(nodeUrl).port, path, method, headers }).end(body),
    "response");
    const said = await text(reply);
    if (/"(GRANTED|RENEWED)"/.test(said)) proxy.answeredAt = performance.now();
    await sleep(delayMs);
    response.writeHead(reply.statusCode).end(said);
    if (path === "/v1/renew") proxy.renewals++;
  }).on("connection", (socket) => socket.unref());
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  return Object.assign(proxy, { url: `http://127.0.0.1:${server.unref().address().port}` });
}

// The client would take a clock that a test has set back for a suspend, if the uptime went on.
os.uptime = () => 0;
syncBuiltinESMExports();

// Asks the lock with the clock set to `ms`. A lock that then says no stays lost.
function isHeldAt(lock, ms) {
  performance.now = () => ms;
  try {
    return lock.isHeld();
  } finally {
    delete performance.now;
  }
}

await {
  // Three callers of one client wait for one key, try it once, or give up after a moment.
  async callers() {
    const tenure = connect(nodeUrl), tokens = new Set();
    let inside = 0;
    await times(3, async (caller) => {
      const draw = dice(caller);
      for (let turns = 0; turns < rounds; await sleep(draw(5))) {
        const signal = AbortSignal.timeout(draw(10));
        const options = [{}, { waitMs: 0 }, { waitMs: 1 + draw(10) }, { signal }][draw(4)];
        const lock = await tenure.acquire("job", { ttlMs: 600000, ...options }).catch((error) => {
          if (error.name !== "KeyBusy" && error !== signal.reason) throw error;
        });
        if (!lock) continue;
        turns++;
        assert.ok(++inside === 1 && !tokens.has(lock.token), "two callers hold the key");
        tokens.add(lock.token);
        await sleep(draw(5));
        inside--;
        await lock.release();
      }
    });
  },

  // A lock ends at the latest 99 % of its TTL after the node's answer, however long it has waited
  // and however late that answer comes.
  async margin() {
    const rival = connect(nodeUrl);
    for (let round = 0; round < rounds; round++) {
      const draw = dice(round), key = `margin/${round}`, delayMs = draw(100);
      const isRenewed = draw(4) === 0, ttlMs = isRenewed ? 3000 + draw(2000) : 60000 + draw(3e6);
      const proxy = await slowProxy(delayMs), calledAt = performance.now();
      const held = draw(3) > 0 ? await rival.acquire(key, { ttlMs: 600000 }) : undefined;
      const [lock] = await Promise.all([connect(proxy.url).acquire(key, { ttlMs }),
        held && sleep(draw(600)).then(held.release)]);
      const what = `round ${round}, TTL ${ttlMs} ms, delay ${delayMs} ms`;
      if (isRenewed) {
        while (proxy.renewals === 0 && lock.isHeld()) await sleep(20);
        await sleep(20); // the client reads the reply
      } else {
        assert.ok(isHeldAt(lock, calledAt + ttlMs * 0.99), `${what}: the lock ends early`);
      }
      assert.ok(!isHeldAt(lock, proxy.answeredAt + ttlMs * 0.99), `${what}: it has no margin`);
      await assert.rejects(lock.release(), { name: "LeaseLost" });
    }
  },
}[program]();
