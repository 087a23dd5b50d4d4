"""The callers that give up, in Python: `caller_driver.py FLAVOUR ARGUMENT...`.

See callers_bed.py. Each class is one caller. Its `obey` returns whether the reply says that
the caller holds the key, or else the word for a call without a reply.
"""
import asyncio
import contextlib
import functools
import http.client
import itertools
import json
import os
import random
import socket
import subprocess
import sys
import threading

import redis
import redis.backoff
import redis.retry

import tenure
import tenure.aio
from driver import call

LOCK_WAIT_MS = 100
SENTINEL_TIMEOUT_S = 0.3


class Library:
    """The Python package. A blocking call cannot be cancelled, so it times out instead."""

    numbers = itertools.count()
    shared = None

    def __init__(self, package, address):
        self.package, self.keeper, self.lease = package, None, None
        Library.shared = Library.shared or package.Client(address)
        self.client = package.Client(address) if next(self.numbers) % 4 else Library.shared

    async def obey(self, verb, key, ttl_ms, deadline_ms, cancel_s):
        try:
            if self.package is tenure:
                deadline_ms = max(10, int(cancel_s * 1000)) if cancel_s else deadline_ms
                return await self.ask(verb, key, ttl_ms, deadline_ms=deadline_ms)
            async with asyncio.timeout(cancel_s or None):
                return await self.ask(verb, key, ttl_ms, deadline_ms=deadline_ms)
        except tenure.UnknownError:
            return "unknown"
        except tenure.UnavailableError:
            return "failed"
        except (tenure.LockTimeoutError, tenure.LockLostError):
            return False
        except TimeoutError:
            return "cancelled"

    async def ask(self, verb, key, ttl_ms, **options):
        options |= {"ttl_ms": ttl_ms} if ttl_ms else {}
        if verb == "holds":
            return self.keeper.holds(key) if self.keeper else self.lease and self.lease.holds()
        if verb in ("lock", "unlock"):
            lease, self.lease = self.lease, None
            if lease:
                await call(lease.release)
            if verb == "lock":
                self.lease = await call(self.client.lock(
                    key, ttl_ms=ttl_ms, wait_ms=LOCK_WAIT_MS, fair=random.random() < 0.5).acquire)
            return self.lease is not None
        if verb in ("keep", "unkeep"):
            self.keeper = self.keeper or self.package.Keeper(self.client)
            return await call(self.keeper.claim if ttl_ms else self.keeper.release, key, **options)
        if verb == "owner":
            lease = await call(self.client.owner, key, **options)
            return lease and lease.owner == key
        if verb == "renew_all":
            return (await call(self.client.renew_all, owner=key, **options)).count
        return await call(getattr(self.client, verb), key, owner=key, **options)


class CommandLine:
    """A process for each call, which is killed to give up."""

    def __init__(self, program, address):
        self.program, self.address = program, address

    async def obey(self, verb, key, ttl_ms, deadline_ms, cancel_s):
        command = [self.program, verb, key, "--owner", key, "--socket", self.address,
                   *(["--ttl", f"{ttl_ms}ms"] if ttl_ms else [])]
        try:
            code = subprocess.run(command, capture_output=True, check=False,
                                  timeout=cancel_s or deadline_ms / 1000).returncode
        except subprocess.TimeoutExpired:
            return "cancelled"
        return code == 0 if code in (0, 1) else "failed"


class Http:
    """Plain requests on two connections to each port. The caller hangs up to give up."""

    def __init__(self, is_indexed, token_file, *ports):
        with open(token_file, encoding="ascii") as file:
            self.headers = {"Authorization": f"Bearer {file.readline().strip()}",
                            "Content-Type": "application/json"}
        self.is_indexed = is_indexed  # otherwise only its releases have `index`
        self.index = "0"
        self.connections = [http.client.HTTPConnection("127.0.0.1", int(port), timeout=5)
                            for port in ports * 2]

    async def obey(self, verb, key, ttl_ms, deadline_ms, cancel_s):
        names = {"key": verb != "renew_all" and key, "owner": verb != "owner" and key,
                 "ttl_ms": ttl_ms, "index": (self.is_indexed or verb == "release") and self.index}
        body = json.dumps({name: value for name, value in names.items() if value})
        connection, word = random.choice(self.connections), "failed"
        try:
            connection.request("POST", f"/v1/{verb}", body, self.headers)
            word = "unknown"
            connection.sock.settimeout(cancel_s or deadline_ms / 1000)
            response = connection.getresponse()
            reply = json.load(response)
        except (OSError, http.client.HTTPException):
            connection.close()
            return word
        self.index = reply.get("error", reply).get("index", self.index)
        if response.status != 200:
            return {409: False, 503: "failed", 520: "unknown"}.get(response.status, str(reply))
        if verb == "owner":
            return (reply["leases"][0] or {}).get("owner") == key
        return reply.get("count", True)


class Redis:
    """redis-py at one node. It hangs up at a timeout, and each timeout has its own connection."""

    def __init__(self, port):
        self.port, self.clients = int(port), {}

    def client(self, timeout_s):
        timeout_s = 4 ** (int(timeout_s * 1000).bit_length() // 2) / 1000
        if timeout_s not in self.clients:
            self.clients[timeout_s] = redis.Redis(
                "127.0.0.1", self.port, socket_timeout=timeout_s, socket_connect_timeout=5,
                retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0))
        return self.clients[timeout_s]

    async def obey(self, verb, key, ttl_ms, deadline_ms, cancel_s):
        client = self.client(cancel_s or deadline_ms / 1000)
        lock = client.lock(key, timeout=ttl_ms / 1000)
        lock.local.token = key
        try:
            if verb == "owner":
                return lock.owned()
            if verb == "release":
                return lock.release() if random.random() < 0.5 else client.delete(key)
            return verb == "claim" and lock.acquire(blocking=False, token=key) or lock.reacquire()
        except redis.exceptions.LockNotOwnedError:
            return False
        except redis.TimeoutError:
            return "unknown"
        except redis.RedisError:
            return "failed"


class Sentinel(Redis):
    """redis-py moves to another node after a timeout. Some callers let it repeat the command."""

    def __init__(self, *ports):
        nodes = [("127.0.0.1", int(port)) for port in random.sample(ports, len(ports))]
        self.master = redis.Sentinel(nodes, socket_timeout=SENTINEL_TIMEOUT_S).master_for(
            "mymaster", retry_on_timeout=True,
            retry=redis.retry.Retry(redis.backoff.NoBackoff(), random.choice((0, 3))))

    def client(self, timeout_s):
        return self.master


async def answer(caller, order):
    verb, key, ttl_ms, deadline_ms, cancel_us = order.decode().split()
    try:
        said = await caller.obey(verb, key, int(ttl_ms), int(deadline_ms), int(cancel_us) / 1e6)
    except Exception as error:  # The test fails for an answer that it does not know.
        said = repr(error)
    return f"{said if isinstance(said, str) else 'yes' if said else 'no'}\n".encode()


def serve_in_thread(caller, connection):
    async def serve():
        for order in connection.makefile("rb"):
            connection.sendall(await answer(caller, order))

    with contextlib.suppress(StopIteration):
        serve().send(None)  # The coroutines of a blocking caller never suspend.


async def serve_in_tasks(listener, address):
    async def serve(orders, answers):
        caller = Library(tenure.aio, address)
        async for order in orders:
            answers.write(await answer(caller, order))

    await (await asyncio.start_unix_server(serve, sock=listener)).serve_forever()


def main(flavour, *arguments):
    listener = socket.create_server(os.environ["CALLERS_SOCKET"], family=socket.AF_UNIX)
    if flavour == "asyncio":
        asyncio.run(serve_in_tasks(listener, *arguments))
    create = {"blocking": functools.partial(Library, tenure), "cli": CommandLine,
              "http": functools.partial(Http, False), "indexed": functools.partial(Http, True),
              "redis": Redis, "sentinel": Sentinel}[flavour]
    while True:
        connection, _ = listener.accept()
        threading.Thread(target=serve_in_thread, args=(create(*arguments), connection)).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
