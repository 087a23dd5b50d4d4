"""Fixed seeds of the keeper's simulator. `keeper_simulator.py` has the command for more."""

import pytest

from keeper_simulator import failures

pytestmark = pytest.mark.pure


def test_the_keeper_keeps_its_promises():
    for seed, error, history in failures(range(140)):
        raise AssertionError(f"seed {seed}:\n{history}") from error
