"""A node whose stored results are at their limit when it loses writes with the leader."""
import pytest

from cuts import LEASE, lose_writes
from harness import Cluster, check, wait_until


def check_writes_again(answered: int, lost: int) -> None:
    with Cluster(3) as cluster:
        follower = cluster.followers()[0]
        with follower.api(30) as api:
            lose_writes(cluster, follower, api, answered, lost)
            wait_until(lambda: not api.call("take", key="next", deadline_ms=2000, **LEASE).error,
                       "the owner writes again at that node", 20)
            check(api.result("count")["count"] == 2, "no lost take holds a key")
        cluster.digests()


@pytest.mark.silence
def case_full_origin_and_full_window() -> None:
    """The lost writes hold every number that the node has for new work."""
    check_writes_again(1024, 1024)


@pytest.mark.silence
def case_full_origin_and_one_owner() -> None:
    """Numbers are free, but the only owner that writes is held back by its lost writes."""
    check_writes_again(1000, 30)
