"""What the tests of permits and tickets share: a client on either kind of node, and waiters."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from keeper_bed import wait_for
from tenure import Client


@pytest.fixture(name="client")
def client_of_either_node(socket_path, ns):
    with Client(socket_path, namespace=ns, owner="me") as made:
        yield made


@pytest.fixture(name="threads")
def thread_pool():
    pool = ThreadPoolExecutor(16)
    yield pool
    pool.shutdown(wait=False)  # A test that has failed may leave waiters behind.


def wait_in_line(client, key, count):
    wait_for(lambda: client.describe(key).waiting == count, f"{count} wait for {key}")


def line_up(threads, client, key, calls):
    """Starts each call when the one before it stands in the key's queue; returns their futures."""
    futures, before = [], client.describe(key).waiting
    for call in calls:
        futures.append(threads.submit(call))
        wait_in_line(client, key, before + len(futures))
    return futures
