"""A load from one Python client: `python_load.py SYSTEM SOCKET WAY CALLERS SECONDS`.

SYSTEM is `redis`, `redis-wait`, or the directory that has the package `tenure`. Each caller has
keys of its own. Redis gets one call of a script for each verb. With `redis-wait`, each command has
WAIT 1 0 behind it in one pipeline. The output is that of bench_load, and `client_us`: this
process's processor time for an operation. WAY is

    mixed     threads play 70 % renewals, 20 % takes, 5 % claims and 5 % releases
    asyncio   tasks play the same
    take      threads only take
    lock      threads enter and leave `with client.lock()`
    queue     threads do the same, but all with one key
"""
import asyncio
import concurrent.futures
import json
import random
import sys
import time

KEYS_EACH = 100
WARM_S = 0.2
TTL_MS = 120_000
OWNER = "host:0123456789abcdef0123456789abcdef"
# As in load.c.
GET = "local held = redis.call('GET', KEYS[1]) "
SET = "redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 1"
OWN = GET + "if held ~= ARGV[1] then return 0 end "
SCRIPTS = {"take": GET + "if held and held:sub(1, 4) == 'del:' then return 0 end " + SET,
           "claim": GET + "if held and held ~= ARGV[1] then return 0 end " + SET,
           "renew": OWN + "return redis.call('PEXPIRE', KEYS[1], ARGV[2])",
           "release": OWN + "return redis.call('DEL', KEYS[1])"}


def connect_tenure(package, path, is_async):
    """(what asks, what tells success from its answer, what makes a lock)."""
    sys.path.insert(0, package)
    import tenure.aio
    client = (tenure.aio if is_async else tenure).Client(path, namespace="bench", owner=OWNER)
    return ((lambda verb, key: client.release(key) if verb == "release" else
             getattr(client, verb)(key, ttl_ms=TTL_MS)), lambda outcome: outcome.ok,
            lambda key: client.lock(key, ttl_ms=TTL_MS))


def connect_redis(system, path, is_async):
    import redis.asyncio  # Tenure's side does without it

    def with_wait(*words, **options):
        """WAIT counts only the writes of its own connection, which a pipeline guarantees."""
        pipeline = client.pipeline(transaction=False)
        return pipeline.execute_command(*words, **options).wait(1, 0).execute()

    async def with_wait_async(*words, **options):
        return (await with_wait(*words, **options))[0]

    with redis.Redis(unix_socket_path=path) as loader:
        digests = {verb: loader.script_load(text) for verb, text in SCRIPTS.items()}
    client = (redis.asyncio if is_async else redis).Redis(unix_socket_path=path)
    if system == "redis-wait":
        client.execute_command = with_wait_async if is_async else (
            lambda *words, **options: with_wait(*words, **options)[0])
    return ((lambda verb, key: client.evalsha(digests[verb], 1, key, OWNER, TTL_MS)), bool,
            lambda key: client.lock(key, timeout=TTL_MS / 1000))


class Caller:
    """One thread or task; `samples` has (seconds, whether it succeeded, as all of these must)."""

    def __init__(self, number, ask, is_ok, lock):
        self.ask, self.is_ok, self.lock, self.rng = ask, is_ok, lock, random.Random(number)
        self.keys = [f"sbx-{number:04x}{idx:032x}" for idx in range(KEYS_EACH)]
        self.held, self.samples = set(), []

    def calls(self, end_s):
        self.samples = []
        while time.monotonic() < end_s:
            key, chance = self.rng.choice(self.keys), self.rng.random()
            verb = ("take" if key not in self.held or chance < 0.20 else "claim" if chance < 0.25
                    else "release" if chance < 0.30 else "renew")
            (self.held.discard if verb == "release" else self.held.add)(key)
            yield verb, key, time.perf_counter()

    def play_mixed(self, end_s):
        for verb, key, began_s in self.calls(end_s):
            is_ok = self.is_ok(self.ask(verb, key))
            self.samples.append((time.perf_counter() - began_s, is_ok))

    async def play_async(self, end_s):
        for verb, key, began_s in self.calls(end_s):
            is_ok = self.is_ok(await self.ask(verb, key))
            self.samples.append((time.perf_counter() - began_s, is_ok))

    def play_take(self, end_s):
        """Times a pass over the keys, since reading the clock would add to the cost of a call."""
        self.samples, ask = [], self.ask
        while (began_s := time.monotonic()) < end_s:
            answers = [ask("take", key) for key in self.keys]
            took_s = (time.monotonic() - began_s) / len(answers)
            self.samples += [(took_s, self.is_ok(answer)) for answer in answers]

    def play_queue(self, end_s):
        self.keys = ["queue"] * KEYS_EACH
        self.play_lock(end_s)

    def play_lock(self, end_s):
        self.samples = []
        while (began_s := time.monotonic()) < end_s:
            with self.lock(self.keys[len(self.samples) % KEYS_EACH]):
                pass
            self.samples.append((time.monotonic() - began_s, True))


async def main(system, path, way, count, seconds):
    is_async = way == "asyncio"
    connect = connect_redis if system in ("redis", "redis-wait") else connect_tenure
    client = connect(system, path, is_async)
    callers = [Caller(number, *client) for number in range(int(count))]
    with concurrent.futures.ThreadPoolExecutor(len(callers)) as pool:
        async def play(length_s):
            began_s = time.monotonic()
            if is_async:
                await asyncio.gather(*(each.play_async(began_s + length_s) for each in callers))
            else:
                list(pool.map(lambda each: getattr(each, f"play_{way}")(began_s + length_s),
                              callers))
            return time.monotonic() - began_s

        await play(WARM_S)
        print(flush=True)
        before_s = time.process_time()
        took_s = await play(float(seconds))
        used_s = time.process_time() - before_s
    samples = sorted(sample for each in callers for sample in each.samples)
    count = len(samples)
    print(json.dumps({"ops": count, "per_s": count / took_s, "p50_ms": samples[count // 2][0] * 1e3,
                      "p99_ms": samples[count * 99 // 100][0] * 1e3, "errors": 0,
                      "client_us": used_s / count * 1e6,
                      "unexpected": sum(not is_ok for _, is_ok in samples)}), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
