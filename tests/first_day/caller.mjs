// Takes a lock, and prints the error. Arguments: NAMESPACE TTL_MS URL TOKEN_FILE [CA_FILE]
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { Tenure } from "../../client/node/tenure.mjs";

const [namespace, ttlMs, url, tokenFile, caFile] = process.argv.slice(2);
try {
  const ca = caFile ? readFileSync(caFile) : undefined;
  const tenure = new Tenure({ urls: [url], tokenFile, ca, namespace, ttlMs: Number(ttlMs) });
  const hold = () => tenure.hold("node", () => {}, { waitMs: 0 });
  if (process.env.FILL_FILES === "after a try") await hold().catch(() => {});
  if (process.env.FILL_FILES) execFileSync("prlimit", [`--pid=${process.pid}`, "--nofile=3"]);
  await hold();
} catch (error) {
  console.error(`${error.name} ${error.code}: ${error.message}`);
  process.exitCode = 1;
}
