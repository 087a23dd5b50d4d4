"""An asyncio client is bound to no event loop. So a call that one loop has given up must not undo
what another loop is told afterwards, although the first loop still has the call's connection."""
import asyncio
import contextlib
import os
import sys

import pytest

from harness import Cluster, check, wait_until

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../../client/python"))

import tenure.aio  # noqa: E402 the path comes first

LONG_MS = 600_000


@pytest.mark.silence
@pytest.mark.parametrize("asking", ["other_loop", "same_loop"])
def case_abandoned_in_a_stopped_loop(asking):
    """A claim is cancelled, and its loop stops before the grant arrives. The program reads the key,
    and lets that loop run again. In the control, it reads in that loop."""
    async def give_up():
        await client.count()
        node.pause()
        # With these beside it, the claim shares a connection, which stays open for them.
        others.extend(asyncio.ensure_future(client.count()) for _ in range(2))
        claim = asyncio.ensure_future(client.claim("k", ttl_ms=LONG_MS))
        await asyncio.sleep(0.3)
        claim.cancel()
        await asyncio.wait([claim])

    async def finish():
        await asyncio.wait(others)
        await client.close()

    with Cluster(1) as cluster, contextlib.closing(asyncio.new_event_loop()) as first:
        node, others = cluster.nodes[0], []
        client = tenure.aio.Client(node.socket_path, owner="me", deadline_ms=30_000)
        first.run_until_complete(give_up())
        node.resume()
        with node.api() as witness:
            wait_until(lambda: witness.owner_of("k"), "the node has granted the cancelled claim")
            run = asyncio.run if asking == "other_loop" else first.run_until_complete
            told = run(client.owner("k"))
            first.run_until_complete(finish())
            check(bool(told) == bool(witness.owner_of("k")), f"the program was told {told}")


@pytest.mark.silence
@pytest.mark.parametrize("asking", ["other_loop", "same_loop"])
def case_abandoned_in_a_running_loop(asking):
    """A claim times out at a node that stalls for 2 s, and the program reads that key. The claims
    that share its connection still get their outcomes. In the control, it reads in their loop."""
    async def main():
        async with tenure.aio.Client(node.socket_path, owner="me", deadline_ms=30_000) as client:
            await client.count()
            node.pause()
            others = asyncio.gather(*(client.claim(f"other-{n}", ttl_ms=LONG_MS) for n in range(5)),
                                    return_exceptions=True)
            await asyncio.sleep(0)
            with pytest.raises(tenure.UnknownError):
                await client.claim("k", ttl_ms=LONG_MS, deadline_ms=300)
            asyncio.get_running_loop().call_later(2, node.resume)
            read = client.owner("k")
            told = await (asyncio.to_thread(asyncio.run, read) if asking == "other_loop" else read)
            return told, await others

    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        told, ends = asyncio.run(main())
        check(all(isinstance(end, tenure.Outcome) for end in ends), f"the others ended in {ends}")
        with node.api() as witness:
            check(bool(told) == bool(witness.owner_of("k")), f"the program was told {told}")
