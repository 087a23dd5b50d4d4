// The driver of the Node.js client; README.md has its protocol.
// Arguments: the path of tenure.mjs, the token file, and the URLs.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

const [library, tokenFile, ...urls] = process.argv.slice(2);
const { LeaseLost, Tenure } = await import(library);
const onError = (error) => console.error(performance.now().toFixed(), String(error));
const tenure = new Tenure({ urls, tokenFile, ca: readFileSync(tokenFile), onError });
const inside = new Map(); // of each hold that is in: isHeld() and end()

async function hold(id, kind, key, limit, waitMs) {
  const [leaseKey, options] = {
    fair: [key, {}],
    semaphore: [id, { permits: [{ key, limit }] }],
    quota: [id, { permits: [{ key, limit: 1 }, { key: "all", limit }] }],
    election: [key, { meta: id }],
  }[kind];
  const waiting = new AbortController();
  const timer = setTimeout(() => waiting.abort(), waitMs);
  let wasIn = false;
  const work = ({ token, signal, isHeld }) => new Promise((end) => {
    clearTimeout(timer);
    wasIn = true;
    inside.set(id, { isHeld, end });
    signal.onabort = () => signal.reason instanceof LeaseLost && console.log("lost", id);
    console.log("in", id, token);
  });
  try {
    await tenure.hold(leaseKey, work, { ...options, signal: waiting.signal });
  } catch (error) {
    if (!wasIn) return console.log("failed", id, String(error));
  }
  console.log("out", id);
}

for await (const line of createInterface({ input: process.stdin })) {
  const [order, id, kind, key, limit, waitMs] = line.split(" ");
  if (order === "hold") {
    hold(id, kind, key, Number(limit), Number(waitMs));
  } else if (order === "check") {
    console.log("holds", ...[...inside.keys()].filter((each) => inside.get(each).isHeld()));
  } else {
    inside.get(id).end();
    inside.delete(id);
  }
}
process.exit();
