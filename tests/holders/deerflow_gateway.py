"""Makes the calls of a busy DeerFlow gateway to the plugin's store, which runs without DeerFlow.

Each user's turn takes a new sandbox, checks its owner, works, renews it and releases it. Prints a
line when all users are under way. After a line on its input it lets each user finish one more whole
turn, and prints as JSON what has happened since the first line.
"""
import argparse
import json
import random
import sys
import threading
import time

from tenure.deerflow import OwnershipBackendError, RaftOwnershipStore, RenewOutcome

WORK_S_MAX = 1


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    parser.add_argument("users", type=int)
    arguments = parser.parse_args()
    store = RaftOwnershipStore(owner_id="gateway", socket_path=arguments.url, ttl_seconds=120)
    under_way, ending = threading.Barrier(arguments.users + 1), threading.Event()
    dials, turns, failures = [], [], []

    def turn(work_s):
        began_s, sandbox = time.monotonic(), random.randbytes(8).hex()
        try:
            is_ours = store.take(sandbox) and store.owner(sandbox) == "gateway"
            time.sleep(work_s)
            if not is_ours or store.renew(sandbox) is not RenewOutcome.RENEWED:
                failures.append(f"the gateway does not have {sandbox}")
            store.release(sandbox)
        except OwnershipBackendError as error:
            failures.append(str(error))
        turns.append(time.monotonic() - began_s - work_s)

    def user(draw):
        time.sleep(draw.uniform(0, WORK_S_MAX))
        turn(0)
        under_way.wait()
        while not ending.is_set():
            turn(draw.uniform(0, WORK_S_MAX))
        turn(0)

    users = [threading.Thread(target=user, args=(random.Random(number),))
             for number in range(arguments.users)]
    for one in users:
        one.start()
    under_way.wait()
    sys.addaudithook(lambda event, _: event == "socket.connect" and dials.append(1))
    print("under way", flush=True)
    sys.stdin.readline()
    ending.set()
    for one in users:
        one.join()
    print(json.dumps({"turns": len(turns), "failures": failures, "dials": len(dials),
                      "longest_s": max(turns)}))


if __name__ == "__main__":
    main()
