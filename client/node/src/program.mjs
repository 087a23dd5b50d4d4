// The example program, which runs when Node is started on the client itself.
import { readFileSync, realpathSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { Tenure } from "./client.mjs";
import { LeaseLost } from "./errors.mjs";
import { sleep } from "./timers.mjs";

/** @param {string[]} words the command line */
export async function main([mode, key, value]) {
  const { TENURE_HTTP = "", TENURE_TOKEN_FILE = "", TENURE_TTL_MS = 10000 } = process.env;
  const tenure = new Tenure({ urls: TENURE_HTTP.split(","), tokenFile: TENURE_TOKEN_FILE,
    ttlMs: Number(TENURE_TTL_MS), onError: (error) => console.error(String(error)) });
  const quit = new AbortController();
  for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => quit.abort());
  /** @param {number} ms @param {string} [meta] */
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
      process.exitCode = await holdFor(Number(value) * 1000);
    } else if (mode === "campaign") {
      while (!quit.signal.aborted) await holdFor(2 ** 31 - 1, value);
    } else {
      await tenure.observe(key, (lease) => console.log("leader", lease?.meta ?? ""), quit);
    }
  } catch (error) {
    if (!quit.signal.aborted) throw error;
  }
}

/**
 * In a bundle this module has the program's URL too. But there the code that imports it follows.
 * @param {string} url of the entry module
 */
export function isProgram(url) {
  try {
    const path = fileURLToPath(url);
    return realpathSync(process.argv[1]) === path &&
      readFileSync(path, "utf8").trimEnd().endsWith("// isProgram looks for this last line.");
  } catch {
    return false; // a CommonJS bundle has no URL, and `node -e` no file
  }
}
