// A program on the Node.js client, with the command line of the programs in client/examples/http:
//
//   node node_lock.mjs lock KEY SECONDS | campaign KEY ADDRESS | observe KEY
import { setTimeout as sleep } from "node:timers/promises";
import { LeaseLost, Tenure } from "../../../client/node/tenure.mjs";

const [mode, key, value] = process.argv.slice(2);
const { TENURE_HTTP, TENURE_TOKEN_FILE, TENURE_TTL_MS } = process.env;
const tenure = new Tenure({ urls: TENURE_HTTP.split(","), tokenFile: TENURE_TOKEN_FILE,
  ttlMs: Number(TENURE_TTL_MS), onError: (error) => console.error(String(error)) });
const quit = new AbortController();
for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => quit.abort());

/**
 * Resolves to the exit code, which is 1 if the lease was lost.
 * @param {number} ms @param {string} [meta]
 */
const holdFor = (ms, meta) => tenure.hold(key, async ({ token, signal }) => {
  console.log("started", token);
  await sleep(ms, null, { signal }).catch(() => {});
  console.log("stopped");
}, { meta, signal: quit.signal }).then(() => 0, (error) => {
  if (error instanceof LeaseLost) return 1;
  throw error;
});

try {
  if (mode === "lock") {
    process.exitCode = await holdFor(Number(value) * 1000);
  } else if (mode === "campaign") {
    while (!quit.signal.aborted) await holdFor(2 ** 31 - 1, value);
  } else {
    await tenure.observe(key, (lease) => console.log("leader", lease?.meta ?? ""), quit);
  }
} catch (error) {
  if (!quit.signal.aborted) throw error;
}
