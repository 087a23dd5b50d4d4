"""What programs commonly do around a lock neither loses it nor keeps it."""

import asyncio
import contextlib
import functools
import os
import subprocess
import sys

import pytest

import tenure
from keeper_bed import LONG_MS


def wrapped(function, use=lambda result: result):
    return functools.wraps(function)(lambda: use(function()))


def rows():
    yield 1


async def work():
    return 1


class Worker:
    async def __call__(self):
        pass


@pytest.mark.parametrize("function", [
    wrapped(work), wrapped(rows), Worker(), contextlib.contextmanager(rows),
], ids=["coroutine", "generator", "object", "context manager"])
def test_a_decorated_body_never_runs_after_the_release(client, function):
    lock = client.lock("box", ttl_ms=LONG_MS)
    with pytest.raises(TypeError, match="without the lock"):
        lock(function)()
    assert not lock.locked()


def test_a_wrapper_that_runs_the_whole_body_can_be_decorated(client):
    lock = client.lock("box", ttl_ms=LONG_MS)
    assert lock(wrapped(rows, list))() == [1] and lock(wrapped(work, asyncio.run))() == 1


def test_a_blocking_lock_refuses_a_callback_that_it_cannot_await(client):
    with pytest.raises(TypeError, match="on_lost"):
        client.lock("box", ttl_ms=LONG_MS, on_lost=asyncio.sleep)


def test_a_relative_socket_is_found_after_a_change_of_directory(node, space, monkeypatch):
    monkeypatch.chdir(os.path.dirname(node.socket_path))
    with tenure.Client(os.path.basename(node.socket_path), namespace=space) as client:
        with client.lock("box", ttl_ms=LONG_MS):
            monkeypatch.chdir("/")
            client.close()
            assert client.owner("box") is not None


DAEMON = """
import os, sys, tempfile, tenure
client = tenure.Client(sys.argv[1], namespace=sys.argv[2])
client.owner("box")
if os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
os.closerange(3, 64)
files = [tempfile.TemporaryFile(buffering=0) for _ in range(8)]
with client.lock("box", ttl_ms=60_000):
    for file in files:
        file.write(b"x")
print([os.fstat(file.fileno()).st_size for file in files])
"""


def test_a_child_that_closes_what_it_inherited_keeps_its_own_files(node, space, environment):
    done = subprocess.run([sys.executable, "-c", DAEMON, node.socket_path, space], text=True,
                          env=environment, capture_output=True, timeout=120)
    assert (done.stdout, done.stderr) == (f"{[1] * 8}\n", "")
