"""No number of callers starves a renewal, and every waiter gets its turn. See crowds.py."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from keeper_bed import LONG_MS
from tenure._internal.lease.releasing import Release
from test_aio import on_loop

PROGRAM = Path(__file__).with_name("crowds.py")


@pytest.mark.parametrize("crowd", ["tasks", "threads", "tickets", "other_files"])
def test_a_holder_renews_among_more_callers_than_descriptors(node, space, environment, crowd):
    command = [sys.executable, PROGRAM, node.socket_path, space, crowd]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


@on_loop
async def test_a_crowd_on_one_key_costs_a_keeper_linear_work(client, keeper, monkeypatch):
    tries, begin = [], Release.begin
    monkeypatch.setattr(Release, "begin", lambda release: tries.append(1) or begin(release))
    await keeper.claim("box", ttl_ms=LONG_MS)
    await asyncio.gather(*(keeper.release("box", deadline_ms=60_000) for _ in range(60)))
    assert 60 <= len(tries) <= 5 * 60
