"""Fixed seeds of the keeper's simulator. `keeper_simulator.py` has the command for more."""

import pytest

from keeper_simulator import failures

pytestmark = pytest.mark.pure

# Rare orders: a leftover that is found again during its release, a short renewal that overtakes the
# reply to a long take, a leftover that is older than the lease, a deadline that passes as a release
# begins, and LAPSED from a cluster that was restored since.
RARE_SEEDS = (6532, 9216, 15979, 26524, 83629)


def test_the_keeper_keeps_its_promises():
    for seed, error, history in failures([*range(500), *RARE_SEEDS]):
        raise AssertionError(f"seed {seed}:\n{history}") from error
