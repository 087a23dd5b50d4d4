// Locks with a Node.js library, as ../lock_clients.py tells it to: `locks.mjs LIBRARY URL`.
// Each library connects, and returns `acquire(key, value, ttl)`. That gives a false value, or a
// lock with `extend(ttl)` and `release()`.
import { createInterface } from 'node:readline';

const [library, url] = process.argv.slice(2);
const { password, port } = new URL(url);
const host = '127.0.0.1';
const sentinels = process.env.SENTINELS.split(',').filter(Boolean)
  .map((text) => ({ host, port: Number(text) }));
const ignore = () => {};

async function ioredis(module = 'ioredis') {
  const { Redis } = await import(module);
  const options = { sentinels, name: 'mymaster', password, sentinelPassword: password, db: 1 };
  return new Redis(sentinels.length ? options : url).on('error', ignore);
}

// The usual lock of a client that has none of its own.
function plain(send) {
  const ifMine = (call) => `return redis.call('get', KEYS[1]) == ARGV[1] and ${call} or 0`;
  return async (key, value, ttl) => {
    const run = async (call, ...more) =>
      await send(['EVAL', ifMine(call), '1', key, value, ...more]) === 1;
    return await send(['SET', key, value, 'NX', 'PX', `${ttl}`]) && {
      extend: (ms) => run("redis.call('pexpire', KEYS[1], ARGV[2])", `${ms}`),
      release: () => run("redis.call('del', KEYS[1])"),
    };
  };
}

async function plainIoredis(module) {
  const client = await ioredis(module);
  return plain((words) => client.call(...words));
}

async function redlock(module, options) {
  const exported = await import(module);
  const Redlock = exported.Redlock ?? exported.default;
  const manager = new Redlock([await ioredis()], { retryCount: 0, ...options }).on('error', ignore);
  return async (key, _, ttl) => {
    let lock = await manager.acquire([key], ttl);
    return {
      extend: async (ms) => { lock = await lock.extend(ms); },
      release: () => manager.release(lock),
    };
  };
}

const libraries = {
  ioredis: () => plainIoredis('ioredis'),
  iovalkey: () => plainIoredis('iovalkey'),
  'redlock 4': () => redlock('redlock4'),
  'redlock 5': () => redlock('redlock'),
  '@sesamecare-oss/redlock': () => redlock('@sesamecare-oss/redlock', { db: 1 }),
  async 'node-redis'() {
    const { createClient, createSentinel } = await import('redis');
    const client = sentinels.length ? createSentinel({
      name: 'mymaster', sentinelRootNodes: sentinels, sentinelClientOptions: { password },
      nodeClientOptions: { password, database: 1 },
    }) : createClient({ url });
    await client.on('error', ignore).connect();
    return plain((words) => client.sendCommand(...sentinels.length ? [false, words] : [words]));
  },
  async 'valkey-glide'() {
    const { GlideClient, Logger } = await import('@valkey/valkey-glide');
    Logger.init('off');
    const client = await GlideClient.createClient({
      addresses: [{ host, port: Number(port) }], credentials: { password }, databaseId: 1,
      requestTimeout: 3000,
    });
    return plain((words) => client.customCommand(words));
  },
  async 'redis-semaphore'() {
    const { Mutex } = await import('redis-semaphore');
    const client = await ioredis();
    return async (key, _, ttl) => {
      const options = { acquireAttemptsLimit: 1, refreshInterval: 0 };
      const mutex = new Mutex(client, key, { ...options, lockTimeout: ttl });
      const { identifier } = mutex;
      return await mutex.tryAcquire() && {
        extend: (lockTimeout) => new Mutex(client, key,
          { ...options, lockTimeout, identifier, acquiredExternally: true }).tryAcquire(),
        release: () => mutex.release(),
      };
    };
  },
};

// A Redlock throws the same for a held lock as for a failure. Version 5 has the causes.
async function isRefusal(error) {
  const votes = (await error.attempts?.[0])?.votesAgainst;
  return votes ? [...votes.values()].every((cause) => /operation was applied/.test(cause.message))
    : error.name === 'LockError' || /already-expired/.test(error.message);
}

const acquire = await libraries[library]();
const locks = new Map();
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, key, value, ttl] = line.split(' ');
  try {
    if (verb === 'acquire') {
      const lock = await acquire(key, value, Number(ttl));
      if (lock) locks.set(`${key} ${value}`, lock);
      console.log(`${Boolean(lock)}`);
    } else {
      console.log(`${await locks.get(`${key} ${value}`)[verb](Number(ttl)) !== false}`);
    }
  } catch (error) {
    console.log(await isRefusal(error) ? 'false' : `error ${error}`.replaceAll('\n', ' '));
  }
}
