# lock.py
import time
import tenure

with tenure.Client() as client, client.lock("report", ttl_ms=10_000) as lease:
    print("only one of us runs, with fencing token", lease.token)
    time.sleep(1)
    print("done")
