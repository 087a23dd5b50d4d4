"""Fixed seeds of the lock simulator. `lock_sim.py` says how to run more."""

import asyncio

import pytest

import lock_sim_programs
from lock_sim import run_seed

pytestmark = pytest.mark.pure


def test_drawn_holders_keep_every_promise():
    for seed in range(88):
        run_seed(seed)


async def test_the_clock_stops_at_a_timer_that_the_node_sets(world):
    fired = world.loop.create_future()

    def step_once():
        del world.node.step
        world.loop.call_later(0.005, fired.set_result, None)

    world.node.step = step_once
    await asyncio.wait([fired], timeout=1)
    assert world.ms == 5


def test_a_late_reply_to_a_waiter_is_not_skipped(monkeypatch):
    """The seed has such a reply if it draws from the first twelve programs."""
    monkeypatch.setattr(lock_sim_programs, "PROGRAMS", lock_sim_programs.PROGRAMS[:12])
    run_seed(7010549)


@pytest.mark.parametrize("seed", [622, 1746])
def test_a_release_in_doubt_leaves_an_entry_for_each_later_release(seed):
    run_seed(seed)


def test_a_seed_repeats_its_history():
    assert run_seed(1) == run_seed(1) != run_seed(2)
