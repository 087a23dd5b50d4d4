// The crowd of the Node.js client; README.md has its protocol.
// Arguments: the path of tenure.mjs, the token file, and the URLs.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const [KEPT_TTL_MS, CALLER_TTL_MS, PAUSE_MS] = [30_000, 10_000, 100];
const [library, tokenFile, ...urls] = process.argv.slice(2);
const { Tenure } = await import(library);
const tenure = new Tenure({ urls, tokenFile });

async function keep(key) {
  const lock = await tenure.acquire(key, { ttlMs: KEPT_TTL_MS });
  lock.signal.onabort = () => console.log("lost", key);
  console.log("kept", key);
}

async function call(id, key) {
  let isServed = false;
  const work = () => {
    isServed = true;
    console.log("in", id);
  };
  console.log("asks", id);
  while (!isServed) {
    try {
      await tenure.hold(key, work, { ttlMs: CALLER_TTL_MS });
    } catch (error) {
      console.log("error", id, String(error));
      await sleep(PAUSE_MS);
    }
  }
  console.log("out", id);
}

for await (const line of createInterface({ input: process.stdin })) {
  const [order, ...words] = line.split(" ");
  if (order === "keep") await keep(...words);
  else call(...words);
}
process.exit();
