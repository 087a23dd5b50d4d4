"""One Python keeper whose leases have many TTLs and namespaces, so that each needs a request of
its own. Rounds are seconds."""
import importlib
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import TIME_BOUNDS, Cluster, check

PACKAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../..", "client", "python")
CLAIMERS = 16


@pytest.mark.time_bound
@pytest.mark.rounds(4, long=60)
def case_python_many_kinds(seconds):
    """5,000 leases with 5,000 TTLs from 2 to 7 s in 500 namespaces: none lapses."""
    with Cluster() as cluster:
        return hold(cluster, [(f"space-{n % 500}", 2000 + n) for n in numbers(5000)], seconds)


@pytest.mark.time_bound
@pytest.mark.rounds(4, long=30)
def case_python_one_each(seconds):
    """1,500 leases with TTLs 1 ms apart, then each in its own namespace: none lapses."""
    with Cluster() as cluster:
        by_ttl = hold(cluster, [("default", 1500 + n) for n in numbers(1500)], seconds)
        by_space = hold(cluster, [(f"space-{n}", 1500) for n in numbers(1500)], seconds)
    return f"TTLs: {by_ttl}; namespaces: {by_space}"


def numbers(count):
    """So many leases need a share of a core, so a machine that may be busy gets a tenth of them."""
    return range(count if TIME_BOUNDS else count // 10)


def hold(cluster, kinds, seconds):
    """Keeps one lease for each (namespace, TTL) at a follower, and shuts the keeper down."""
    sys.path.insert(0, PACKAGE)
    tenure = importlib.import_module("tenure")
    leases = {(space, f"key-{n}"): ttl_ms for n, (space, ttl_ms) in enumerate(kinds)}
    events = []
    client = tenure.Client(cluster.followers()[0].socket_path)
    with client, tenure.Keeper(client, on_event=events.append) as keeper:

        def claim(place):
            return keeper.claim(place[1], namespace=place[0], ttl_ms=leases[place]).token

        with ThreadPoolExecutor(CLAIMERS) as claimers:
            granted = dict(zip(leases, claimers.map(claim, leases)))
        began_s = time.process_time()
        time.sleep(seconds)
        share = (time.process_time() - began_s) / seconds
        held = sum(keeper.holds(key, namespace=space) for space, key in leases)
        lost = sum(event.kind is tenure.EventKind.LOST for event in events)
        check((held, lost) == (len(leases), 0), f"{held} of {len(leases)} held, {lost} losses told")
        # A lease that lapsed and was restored has another token.
        found = {(space, lease.key): (lease.token, lease.ttl_ms)
                 for space in {space for space, _ in leases}
                 for lease in client.leases(namespace=space, stale=True)}
        changed = [place for place in leases if found.get(place) != (granted[place], leases[place])]
        check(not changed, f"{len(changed)} lapsed at the node, or have another TTL: {changed[:3]}")
        left = client.shutdown(keeper)
        check(left == 0, f"shutdown left {left} leases")
    return f"{held} held for {seconds} s, none lapsed, {share:.0%} of a core"
