"""Plays many short tests of one node at once, as many as there are cores.

Each worker has one cluster of one node, not started; its folder stays when a test fails.
"""
import os
import queue
import threading

from harness import Cluster


def play_each(play, items, options):
    """Calls `play(cluster, *item)` for each item; the first failure ends it. Returns how many."""
    workers = os.cpu_count() or 1
    work, failures = queue.Queue(workers), []

    def play_some():
        with Cluster(1, options=options, ready=False) as cluster:
            while (item := work.get()) is not None:
                if not failures:
                    play(cluster, *item)

    def worker():
        try:
            play_some()
        except Exception as failure:  # told by the main thread; the queue must be emptied
            failures.append(failure)
            while work.get() is not None:
                pass

    threads = [threading.Thread(target=worker) for _ in range(workers)]
    for thread in threads:
        thread.start()
    count = 0
    try:
        for item in items:
            if failures:
                break
            work.put(item)
            count += 1
    finally:
        for _ in threads:
            work.put(None)
        for thread in threads:
            thread.join()
    if failures:
        raise failures[0]
    return count
