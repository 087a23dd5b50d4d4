"""Pools of 0.7.0 and of this release in one fleet, on real nodes."""
import contextlib
import os

import pytest

from harness import Cluster, check, wait_until
from test_quiet_fleet import Worker

OLD = "8dd0ffa9"


def sandboxes(directory):
    """The incarnation of each, by id."""
    return {name: os.readlink(directory / name) for name in os.listdir(directory)}


@pytest.mark.parametrize("fleet_capacity", [None, 3])
def case_pools_of_two_releases_share_a_fleet(fleet_capacity, tmp_path):
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        def start(number, commit=None, **config):
            return stack.enter_context(Worker(cluster.nodes[number], tmp_path, commit,
                                              fleet_capacity=fleet_capacity, **config))

        old, new = start(0, OLD), start(1)
        made = [old.turn("old's"), new.turn("new's"), new.turn("in use")]
        before = sandboxes(tmp_path)
        check([new.turn("old's"), old.turn("new's")] == made[:2], "a thread has another sandbox")
        old.order("begin", "in use")
        new.turn("in use")
        new.leave(False)
        new = start(1)
        old.leave(False)
        old = start(0, OLD)
        check(sandboxes(tmp_path) == before, "a restart has ended a warm sandbox")

        old.order("begin", "in use")
        new.turn("in use")
        new.turn("old's")
        old.turn("new's")
        new.leave("last")  # an old pool does not count as serving, but keeps what it has
        check(sorted(sandboxes(tmp_path)) == sorted(made[1:]), f"left: {sandboxes(tmp_path)}")
        old.order("end", "in use")

        for commit in (None, OLD):
            killed = start(2) if commit else old
            killed.turn("orphan")
            killed.process.kill()
            reaper = start(0, commit, idle_timeout_ms=200)
            wait_until(lambda: not os.listdir(tmp_path), "the other release stops the orphans", 60)
            reaper.leave(True)
