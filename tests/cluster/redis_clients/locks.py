"""Locks with redis-py, as ../lock_clients.py tells it to: `locks.py URL`."""
import json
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
        "token": lambda: int(client.execute_command("TENURE.TOKEN", key, value) or 0) or False,
        "delete_two": lambda: bool(client.delete(key, value)),
        "own_script": lambda: bool(client.register_script("return 1")(keys=[key])),
    }[verb]()


def main():
    client = redis.Redis.from_url(sys.argv[1])
    for line in sys.stdin:
        try:
            print(json.dumps(run(client, *line.split())), flush=True)
        except redis.exceptions.LockNotOwnedError:
            print("false", flush=True)
        except redis.RedisError as error:
            print("error", error, flush=True)


if __name__ == "__main__":
    main()
