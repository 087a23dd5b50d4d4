"""The node in memory and the client work without the names that macOS lacks."""

import os
import subprocess
import sys

import pytest

WITHOUT_LINUX = """
import os, select, socket, time

for module, names in (
    (time, "CLOCK_BOOTTIME CLOCK_TAI"),
    (socket, "SO_PEERCRED SO_PASSCRED MSG_NOSIGNAL MSG_MORE SOCK_CLOEXEC SOCK_NONBLOCK"),
    (select, "epoll POLLRDHUP"),
    (os, "eventfd pipe2 memfd_create pidfd_open sched_getaffinity O_PATH O_TMPFILE getrandom"),
):
    for name in names.split():
        if hasattr(module, name):
            delattr(module, name)

import builtins
linux_open = builtins.open

def open_without_proc(path, *given, **named):
    if str(path).startswith("/proc/"):
        raise FileNotFoundError(path)
    return linux_open(path, *given, **named)

builtins.open = open_without_proc
"""

PROGRAM = WITHOUT_LINUX + """
import tenure, tenure.testing

with tenure.testing.MemoryNode() as node, tenure.Client(node.socket_path) as client:
    with tenure.Keeper(client) as keeper:
        first = keeper.claim("kept", ttl_ms=1500)
        while client.owner("kept").position.clock_ms < first.position.clock_ms + 1600:
            time.sleep(0.05)
        assert keeper.holds("kept")
    assert client.take("short", ttl_ms=50, owner="other").ok
    assert client.claim("short", ttl_ms=9000, wait_ms=4000).ok
    with client.teardown("short", ttl_ms=9000) as teardown:
        assert teardown.holds()
    assert isinstance(next(client.watch()), tenure.ListAgain)
    client.purge(namespace="default")
    assert client.count().count == 0
"""


@pytest.mark.slow
def test_the_node_in_memory_needs_no_name_of_linux():
    package = os.path.join(os.path.dirname(__file__), "..")
    subprocess.run([sys.executable, "-B", "-c", PROGRAM], cwd=package, check=True, timeout=60)
