"""No number of callers starves a renewal, and every waiter gets its turn. See crowds.py."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from keeper_bed import LONG_MS
from tenure import aio
from tenure._internal.lease.releasing import Release

PROGRAM = Path(__file__).with_name("crowds.py")


@pytest.mark.parametrize("crowd", ["tasks", "threads", "tickets", "other_files"])
@pytest.mark.slow
def test_a_holder_renews_among_more_callers_than_descriptors(node, space, environment, crowd):
    command = [sys.executable, PROGRAM, node.socket_path, space, crowd]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_crowd_on_one_key_costs_a_keeper_linear_work(node, space, monkeypatch):
    """The keeper has an owner of its own. Each change to another test's lease would wake it."""
    async def main():
        async with aio.Client(node.socket_path, namespace=space) as client:
            async with aio.Keeper(client) as keeper:
                await keeper.claim("box", ttl_ms=LONG_MS)
                await asyncio.gather(*(keeper.release("box", deadline_ms=60_000)
                                       for _ in range(60)))

    tries, begin = [], Release.begin
    monkeypatch.setattr(Release, "begin", lambda release: tries.append(1) or begin(release))
    asyncio.run(main())
    assert 60 <= len(tries) <= 5 * 60
