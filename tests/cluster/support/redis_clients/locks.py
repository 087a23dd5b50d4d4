"""Locks with a Python library, as ../lock_clients.py tells it to: `locks.py LIBRARY URL`.

Each library is a function that connects, and returns `run(verb, key, value, ttl_s)`. It imports
what it needs itself, since older.txt has only redis-py and django-redis.
"""
import asyncio
import contextlib
import functools
import importlib
import json
import os
import sys
import urllib.parse

LIBRARY, URL = sys.argv[1:]
PASSWORD = urllib.parse.urlparse(URL).password
SENTINELS = [("127.0.0.1", int(port)) for port in os.environ["SENTINELS"].split(",") if port]
OPTIONS = {"sentinel_kwargs": {"password": PASSWORD}, "password": PASSWORD, "db": 1}
# The exceptions by which the libraries say "held" or "not yours".
REFUSALS = {"LockNotOwnedError", "LockExtensionError", "LockReleaseError", "ExtendUnlockedLock",
            "ReleaseUnlockedLock", "LockAcquiringError", "AlreadyQueued", "DuplicateTaskError"}
CLIENTS = contextlib.AsyncExitStack()


def connect(module="redis"):
    module = importlib.import_module(module)
    if SENTINELS:
        return module.Sentinel(SENTINELS, **OPTIONS).master_for("mymaster")
    return module.from_url(URL)


def redis_py(client):
    def run(verb, key, value, ttl_s):
        lock = client.lock(key, timeout=ttl_s)
        lock.local.token = None if verb == "acquire" else value.encode()
        return {
            "acquire": lambda: lock.acquire(blocking=False, token=value),
            "extend": lock.reacquire,
            "add": lambda: lock.extend(ttl_s),
            "owned": lock.owned,
            "release": lock.release,
            "cache_add": lambda: client.add(key, value, ttl_s),
            "cache_touch": lambda: client.touch(key, ttl_s),
            "token": lambda: int(client.execute_command("TENURE.TOKEN", key, value) or 0) or False,
            "delete_two": lambda: bool(client.delete(key, value)),
            "hash_script": lambda: client.register_script("redis.call('hlen', KEYS[1])")([key]),
        }[verb]()
    return run


def django_redis():
    from django.conf import settings
    settings.configure()
    from django_redis.cache import RedisCache
    options = {"CLIENT_CLASS": "django_redis.client.SentinelClient", "SENTINELS": SENTINELS,
               "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
               "SENTINEL_KWARGS": {"password": PASSWORD}, "PASSWORD": PASSWORD}
    return redis_py(RedisCache("redis://mymaster/1" if SENTINELS else URL, {
        "KEY_FUNCTION": lambda key, _prefix, _version: key,
        "OPTIONS": options if SENTINELS else {}}))


def by_handle(acquire, **verbs):
    """For a library that draws its own values. `acquire(key, ttl_s)` returns a lock or a false
    value, and the other verbs take that lock and a TTL."""
    locks = {}

    async def run(verb, key, value, ttl_s):
        if verb != "acquire":
            await result_of(verbs[verb](locks[key, value], ttl_s))
        elif lock := await result_of(acquire(key, ttl_s)):
            locks[key, value] = lock
        else:
            return False
        return True
    return run


async def coredis():
    from coredis import Redis, Sentinel
    from coredis.patterns.lock import Lock
    if SENTINELS:
        sentinel = await CLIENTS.enter_async_context(Sentinel(SENTINELS, **OPTIONS))
    client = await CLIENTS.enter_async_context(
        sentinel.primary_for("mymaster") if SENTINELS else Redis.from_url(URL))

    async def acquire(key, ttl_s):
        lock = Lock(client, key, timeout=ttl_s, blocking=False)
        return await lock.acquire() and lock
    return by_handle(acquire, extend=Lock.extend, release=lambda lock, _: lock.release())


def pottery():
    from pottery import Redlock
    masters = {connect()}

    def acquire(key, ttl_s):
        lock = Redlock(key=key, masters=masters, auto_release_time=ttl_s,
                       raise_on_redis_errors=True)
        return lock.acquire(blocking=False) and lock

    def extend(lock, ttl_s):
        lock.auto_release_time = ttl_s
        lock.extend()
    return by_handle(acquire, extend=extend, release=lambda lock, _: lock.release())


def redlock_py():
    from redlock import Redlock
    manager = Redlock([connect()], retry_count=1, retry_delay=0.001)
    return by_handle(lambda key, ttl_s: manager.lock(key, int(ttl_s * 1000)),
                     release=lambda lock, _: manager.unlock(lock))


def aioredlock():
    from aioredlock import Aioredlock
    manager = Aioredlock([URL], retry_count=1)
    return by_handle(manager.lock, extend=manager.extend, release=lambda lock, _: lock.release())


def celery_tasks(base, **settings):
    """Returns a function that gives the task of a name. Queueing it takes its lock."""
    from celery import Celery
    app = Celery(broker="memory://")
    app.conf.update(settings)

    def work():
        pass
    return functools.cache(lambda name: app.task(base=base, name=name)(work))


def celery_once():
    from celery_once import QueueOnce
    task = celery_tasks(QueueOnce, ONCE={"backend": "celery_once.backends.Redis",
                                         "settings": {"url": URL}})
    return by_handle(
        lambda key, ttl_s: task(key).apply_async(once={"timeout": ttl_s}) and task(key),
        release=lambda held, _: held.once_backend.clear_lock(held.get_key()))


def celery_singleton():
    from celery_singleton import Singleton
    task = celery_tasks(Singleton, singleton_backend_url=URL, singleton_raise_on_duplicate=True)

    def acquire(key, ttl_s):
        task(key).lock_expiry = ttl_s and int(ttl_s)
        return task(key).apply_async() and task(key)
    return by_handle(acquire, release=lambda held, _: held.release_lock())


LIBRARIES = {
    "redis-py": lambda: redis_py(connect()),
    "redis-py asyncio": lambda: redis_py(connect("redis.asyncio")),
    "valkey-py": lambda: redis_py(connect("valkey")),
    "django-redis": django_redis, "coredis": coredis, "pottery": pottery, "redlock-py": redlock_py,
    "aioredlock": aioredlock, "celery-once": celery_once, "celery-singleton": celery_singleton}


async def result_of(call):
    is_pending = asyncio.iscoroutine(call) or asyncio.isfuture(call)
    return await call if is_pending else call


async def main():
    async with CLIENTS:
        run = await result_of(LIBRARIES[LIBRARY.removeprefix("newer ")]())
        while line := await asyncio.to_thread(sys.stdin.readline):
            verb, key, value, ttl_ms = line.split()
            try:
                result = await result_of(run(verb, key, value, int(ttl_ms) / 1000 or None))
                print(json.dumps(True if result is None else result), flush=True)
            except Exception as error:  # the libraries share no base class
                is_refusal = REFUSALS & {type(cause).__name__ for cause in (error, error.__cause__)}
                print("false" if is_refusal else f"error {error!r} {error}".replace("\n", " "),
                      flush=True)


if __name__ == "__main__":
    asyncio.run(main())
