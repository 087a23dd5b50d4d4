// The Node.js client's callers that give up; callers_bed.py has the protocol.
// Arguments: the path of tenure.mjs, the token file, and the URLs.
import { createServer } from "node:net";
import { createInterface } from "node:readline";

const [library, tokenFile, ...urls] = process.argv.slice(2);
const { Tenure } = await import(library);
const clients = {}; // by TTL
const ANSWERS = { KeyBusy: "no", LeaseLost: "no", Unavailable: "failed", AbortError: "cancelled" };

function lock(caller, key, ttlMs, limitMs) {
  clients[ttlMs] ??= new Tenure({ urls, tokenFile, ttlMs, onError() {} });
  const waiting = new AbortController();
  const timer = setTimeout(() => waiting.abort(), limitMs);
  return new Promise((answer) => {
    const work = ({ isHeld }) => new Promise((end) => {
      clearTimeout(timer);
      caller.held = { isHeld, end };
      answer("yes");
    });
    clients[ttlMs].hold(key, work, { waitMs: 100, signal: waiting.signal })
      .catch((error) => answer(ANSWERS[error.name] ?? String(error)));
  });
}

function obey(caller, verb, key, ttlMs, deadlineMs, cancelUs) {
  if (verb === "holds") return caller.held?.isHeld() ? "yes" : "no";
  caller.held?.end(); // The caller does not wait for the release.
  caller.held = null;
  if (verb === "unlock") return "no";
  return lock(caller, key, Math.max(ttlMs, 1000), cancelUs / 1000 || Number(deadlineMs));
}

createServer(async (connection) => {
  const caller = {};
  for await (const order of createInterface({ input: connection })) {
    connection.write(`${await obey(caller, ...order.split(" "))}\n`);
  }
}).listen(process.env.CALLERS_SOCKET);
