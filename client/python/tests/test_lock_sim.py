"""Fixed seeds of the lock simulator. `lock_sim.py` says how to run more."""

import pytest

from lock_sim import run_seed

pytestmark = pytest.mark.pure


def test_drawn_holders_keep_every_promise():
    for seed in range(100):
        run_seed(seed)


def test_a_seed_repeats_its_history():
    assert run_seed(1) == run_seed(1) != run_seed(2)
