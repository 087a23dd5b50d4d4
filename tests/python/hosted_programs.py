"""Programs that host the client as servers do: `hosted_programs.py NAME ADDRESS`.

Each exits with 0 if the client has worked. Some patch the standard library, so each imports the
client itself.
"""
import ctypes
import os
import signal
import sys
import time
from collections.abc import Callable
from typing import Any

TTL_MS = 3000
LONG_MS = 600_000
HANG_S = 30


def check_renewal(client: Any) -> None:
    """Holds a lock until the node shows that it was renewed."""
    with client.lock("long", ttl_ms=TTL_MS):
        left_ms = TTL_MS
        while (lease := client.owner("long")) is not None and lease.ms_left <= left_ms + 100:
            left_ms = min(left_ms, lease.ms_left)
            time.sleep(0.05)
        assert lease is not None, "the lock was never renewed"


def take_short_lock(client: Any) -> None:
    with client.lock("short", ttl_ms=LONG_MS):
        pass


def in_child_without_hooks(work: Callable[[], object]) -> None:
    """Forks as uWSGI does: in C, with the GIL held. No other thread may be waiting for the GIL."""
    if (child := ctypes.PyDLL(None).fork()) == 0:
        signal.alarm(HANG_S)
        try:
            work()
            os._exit(0)
        finally:
            sys.excepthook(*sys.exc_info())
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0, "the child has failed or hung"


def fork_after_short_lock(address: str) -> None:
    """The master of uWSGI keeps the GIL from the import to the fork. If a thread asks for it
    meanwhile, the child waits for ever for that thread to take it."""
    import threading
    import tenure

    client = tenure.Client(address)
    take_short_lock(client)
    assert threading.active_count() == 1, "a thread has outlived its lock"
    in_child_without_hooks(lambda: check_renewal(client))


def fork_beside_full_lane(address: str) -> None:
    import tenure
    from tenure._internal.rpc.slots import Lane

    client = tenure.Client(address)
    callers = [client._core._pool.slot(Lane.CALL).__enter__() for _ in range(200)]
    assert not callers[-1].is_granted
    in_child_without_hooks(lambda: client.take("a", ttl_ms=TTL_MS))


def fork_during_lookup(address: str) -> None:
    import contextlib
    import socket
    import tenure

    client, find = tenure.Client(address), socket.getaddrinfo
    socket.getaddrinfo = lambda *_, **__: time.sleep(HANG_S)
    with contextlib.suppress(tenure.UnavailableError):
        client.owner("a", deadline_ms=200)
    socket.getaddrinfo = find
    in_child_without_hooks(lambda: client.take("a", ttl_ms=TTL_MS))


def fork_during_handshake(address: str) -> None:
    import threading
    import tenure
    from tenure._internal.rpc.process import fork_guard

    def stay_inside() -> None:
        with fork_guard():
            is_inside.set()
            time.sleep(HANG_S)

    client, is_inside = tenure.Client(address), threading.Event()
    threading.Thread(target=stay_inside, daemon=True).start()
    is_inside.wait()
    time.sleep(0.2)
    in_child_without_hooks(lambda: client.take("a", ttl_ms=TTL_MS))


def gevent_after_lock_in_pool(address: str) -> None:
    """The hub of an idle thread of gevent's pool runs no greenlet."""
    import gevent.monkey
    gevent.monkey.patch_all()
    import tenure

    gevent.get_hub().threadpool.apply(take_short_lock, (tenure.Client(address),))
    check_renewal(tenure.Client(address))


def gevent_with_one_client_in_two_hubs(address: str) -> None:
    """The connection of the short lock outlives the hub in which it was made."""
    import gevent.monkey
    gevent.monkey.patch_all()
    import tenure

    client, pool = tenure.Client(address), gevent.get_hub().threadpool
    pool.apply(take_short_lock, (client,))
    pool.kill()
    time.sleep(0.2)
    check_renewal(client)


def eventlet_after_lock_in_pool(address: str) -> None:
    import eventlet.tpool
    eventlet.monkey_patch()
    import tenure

    eventlet.tpool.execute(take_short_lock, tenure.Client(address))
    check_renewal(tenure.Client(address))


def eventlet_with_name(address: str) -> None:
    import eventlet
    eventlet.monkey_patch()
    import tenure

    client = tenure.Client(address)
    take_short_lock(client)
    check_renewal(client)


def fork_on_top_of_waiter(address: str) -> None:
    import tenure

    def fork(*_: object) -> None:
        if child := os.fork():
            client.release("a")
            os._exit(os.waitpid(child, 0)[1] != 0)

    client = tenure.Client(address)
    client.take("a", ttl_ms=LONG_MS)
    signal.signal(signal.SIGALRM, fork)
    signal.alarm(1)
    try:
        with client.lock("a", ttl_ms=TTL_MS):
            sys.exit("the child runs its parent's block")
    except tenure.InvalidError as error:
        assert "before a fork" in str(error)


def fork_beside_waiter(address: str) -> None:
    import threading
    import tenure

    def wait() -> None:
        with client.lock("a", ttl_ms=LONG_MS):
            entered.set()

    client, entered = tenure.Client(address), threading.Event()
    client.take("a", ttl_ms=LONG_MS)
    threading.Thread(target=wait).start()
    time.sleep(0.5)
    if (child := os.fork()) == 0:
        signal.alarm(HANG_S)
        assert not entered.wait(3), "the child runs its parent's block"
        check_renewal(client)
        return
    client.release("a")
    assert entered.wait(HANG_S)
    assert os.waitpid(child, 0)[1] == 0, "the child has failed or hung"


def fork_beside_holders(address: str) -> None:
    """The parent blocks its hub, so only the child could renew."""
    import tenure

    client = tenure.Client(address)
    keeper = tenure.Keeper(client)
    assert keeper.claim("kept", ttl_ms=TTL_MS).ok
    with client.lock("lock", ttl_ms=TTL_MS), client.teardown("marker", ttl_ms=TTL_MS):
        if child := os.fork():
            status = ctypes.c_int(1)
            ctypes.CDLL(None).waitpid(child, ctypes.byref(status), 0)
            os._exit(status.value != 0)
        time.sleep(TTL_MS / 1000 + 2)
        held = [key for key in ("kept", "lock", "marker") if client.owner(key)]
        assert not held, f"the child renews {held}"


def run(name: str, address: str) -> None:
    """The prefix `gevent_` or `eventlet_` runs any of the programs under that library."""
    if name not in globals():
        host, name = name.split("_", 1)
        if host == "gevent":
            import gevent.monkey
            gevent.monkey.patch_all()
        else:
            import eventlet
            eventlet.monkey_patch()
    globals()[name](address)


if __name__ == "__main__":
    run(*sys.argv[1:])
