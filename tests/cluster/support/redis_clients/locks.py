"""Locks with redis-py, as ../lock_clients.py tells it to: `locks.py [django] URL`."""
import json
import os
import sys

import redis


def run(client, verb, key, value, ttl_ms):
    lock = client.lock(key, timeout=int(ttl_ms) / 1000 or None)
    lock.local.token = None if verb == "acquire" else value.encode()
    return {
        "acquire": lambda: lock.acquire(blocking=False, token=value),
        "extend": lock.reacquire,
        "add": lambda: lock.extend(lock.timeout),
        "owned": lock.owned,
        "release": lambda: lock.release() or True,
        "cache_add": lambda: client.add(key, value, lock.timeout),
        "cache_touch": lambda: client.touch(key, lock.timeout),
        "token": lambda: int(client.execute_command("TENURE.TOKEN", key, value) or 0) or False,
        "delete_two": lambda: bool(client.delete(key, value)),
        "hash_script": lambda: client.register_script("redis.call('hlen', KEYS[1])")(keys=[key]),
    }[verb]()


def connect(url):
    if sys.argv[1] == "django":
        from django.conf import settings
        settings.configure()
        from django_redis.cache import RedisCache
        return RedisCache(url, {"KEY_FUNCTION": lambda key, _prefix, _version: key})
    if not os.environ.get("SENTINELS"):
        return redis.Redis.from_url(url)
    password = redis.connection.parse_url(url).get("password")
    addresses = [("127.0.0.1", int(port)) for port in os.environ["SENTINELS"].split(",")]
    sentinel = redis.Sentinel(addresses)
    return sentinel.master_for("mymaster", password=password, db=1)


def main():
    client = connect(sys.argv[-1])
    for line in sys.stdin:
        try:
            print(json.dumps(run(client, *line.split())), flush=True)
        except redis.exceptions.LockNotOwnedError:
            print("false", flush=True)
        except redis.RedisError as error:
            print("error", error, flush=True)


if __name__ == "__main__":
    main()
