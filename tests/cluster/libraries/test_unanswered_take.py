"""A holder takes its own key again at the network port, and never gets the reply. Only that reply
would have said that somebody else had the key in between."""
import asyncio
import contextlib
import os
import sys

import pytest

from harness import Cluster, check, wait_until
from lost_history import TTL_MS, ask, tear_down
from proxy import Proxy

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../../client/python"))

import tenure  # noqa: E402 the path comes first
from tenure.sandbox import AsyncPool, BackendError, Config, MemoryBackend  # noqa: E402

UNANSWERED_MS = 2000


class Link(Proxy):
    """Leads to the network port of a cluster's only node."""

    def __init__(self, cluster):
        self.is_muted = False
        super().__init__(cluster.nodes[0].api_port, lambda _: 0)
        self.url = f"tenure://127.0.0.1:{self.port}?token_file={cluster.token_file()}"

    @contextlib.contextmanager
    def muted(self):
        """Drops what the node sends, and at the end every connection."""
        self.is_muted = True
        yield
        self.cut_from([0])
        self.drop()
        self.is_muted = False
        self.heal()

    def _send(self, end, data):
        if not (self.is_muted and end.getsockname()[1] == self.port):
            end.sendall(data)


@pytest.mark.parametrize("history", ["torn_down", "unbroken"])
def case_keeper_after_unanswered_take(history):
    """Bob tears Alice's key down just before her take, and her keeper should report a loss. In the
    control he does not, and it must report none."""
    def has_settled():
        return any(one.is_final or one.verdict.token > first for one in events)

    events = []
    with Cluster(1, with_api=True) as cluster, contextlib.closing(Link(cluster)) as link:
        node, client = cluster.nodes[0], tenure.Client(link.url, owner="alice")
        with client, tenure.Keeper(client, on_event=events.append) as keeper:
            first = keeper.take("k", ttl_ms=TTL_MS).token
            client.owner("k")  # The take needs an open connection.
            with link.muted():
                if history == "torn_down":
                    tear_down(node, "k")
                with pytest.raises(tenure.UnknownError):
                    keeper.take("k", ttl_ms=TTL_MS, deadline_ms=UNANSWERED_MS)
            wait_until(has_settled, "the keeper has learned what became of its lease")
            is_lost = any(one.kind is tenure.EventKind.LOST for one in events)
            if history == "unbroken":
                token = ask(node, "owner", key="k")["leases"][0]["token"]
                check(not is_lost and events[-1].verdict.token == token, f"{token}: {events}")
    if history == "torn_down":
        # A strict xfail mark would also hide a failure of the steps above.
        check(not is_lost, "the limit is gone: expect the loss here, and correct the manuals")
        pytest.xfail("STALE does not say whether the lease has had a break")


class FlakyBackend(MemoryBackend):
    fails_next_find = False

    async def find(self, sandbox_id):
        if self.fails_next_find:
            self.fails_next_find = False
            raise BackendError("the check has failed")
        return await super().find(sandbox_id)


@pytest.mark.parametrize("reply", ["lost", "delivered"])
def case_pool_after_unanswered_take(reply):
    """Another gateway destroys a warm sandbox just before a take. The next acquire must not fall
    back on that sandbox when its health check fails. In the control, the take is answered."""
    async def main():
        backend = FlakyBackend()
        config = Config(ttl_ms=TTL_MS, grace_ms=TTL_MS, reconcile_interval_ms=TTL_MS)
        async with AsyncPool(backend, config, socket_path=link.url) as pool, \
                AsyncPool(backend, config, socket_path=cluster.nodes[0].socket_path) as other:
            first = await pool.acquire("alice", "thread")
            await first.release()
            keeper = pool._registry.keeper

            async def take_after_destroy(key, **options):
                del keeper.take
                with link.muted() if reply == "lost" else contextlib.nullcontext():
                    check(await other.destroy("alice", "thread"), "there was no sandbox")
                    backend.fails_next_find = True
                    with contextlib.suppress(tenure.UnknownError):
                        return await keeper.take(key, **options, deadline_ms=UNANSWERED_MS)
                raise tenure.UnknownError("the reply was lost")

            keeper.take = take_after_destroy
            for _ in range(3):  # One for the lost reply, and one for the failed check.
                with contextlib.suppress(tenure.UnknownError, BackendError):
                    second = await pool.acquire("alice", "thread")
                    await second.release()
                    return first.instance, second.instance
            check(False, "the pool hands out no sandbox")

    with Cluster(1, with_api=True) as cluster, contextlib.closing(Link(cluster)) as link:
        destroyed, served = asyncio.run(main())
        check(served.incarnation != destroyed.incarnation, f"{served} was destroyed")


@pytest.mark.parametrize("reply", ["lost", "delivered"])
def case_running_turn_after_unanswered_take(reply):
    """Another gateway destroys the sandbox of a running turn, just before the take of a second
    turn. The first must not rely on the new lease. In the control, the take is answered."""
    async def main():
        backend = MemoryBackend()
        config = Config(ttl_ms=TTL_MS, grace_ms=TTL_MS, reconcile_interval_ms=TTL_MS)
        async with AsyncPool(backend, config, socket_path=link.url) as pool, \
                AsyncPool(backend, config, socket_path=cluster.nodes[0].socket_path) as other:
            first = await pool.acquire("alice", "thread")
            keeper = pool._registry.keeper

            async def take_after_destroy(key, **options):
                del keeper.take
                with link.muted() if reply == "lost" else contextlib.nullcontext():
                    check(await other.destroy("alice", "thread"), "there was no sandbox")
                    with contextlib.suppress(tenure.UnknownError):
                        return await keeper.take(key, **options, deadline_ms=UNANSWERED_MS)
                raise tenure.UnknownError("the reply was lost")

            keeper.take = take_after_destroy
            with contextlib.suppress(tenure.UnknownError):
                await (await pool.acquire("alice", "thread")).release()
            await asyncio.to_thread(wait_until, lambda: keeper.holds(first.id), "the new lease")
            holds = first.holds()
            await first.release()
            return holds

    with Cluster(1, with_api=True) as cluster, contextlib.closing(Link(cluster)) as link:
        check(not asyncio.run(main()), "the turn holds a sandbox that was destroyed")
