"""One keeper of the C library with leases that cannot be renewed in a common request."""
import subprocess
import time

import pytest

from harness import TIME_BOUNDS, Cluster, check

NAMESPACES = 500
TTL_MS = 2000  # of the first lease; each further one has a millisecond more


def ttls_in_cluster(node):
    """{key: TTL} of all leases."""
    with node.api() as api:
        return {lease["key"]: lease["ttl_ms"] for number in range(NAMESPACES)
                for lease in api.result("list", ns=f"ns-{number}")["leases"]}


@pytest.mark.time_bound
@pytest.mark.rounds(4, long=60)
def case_c_many_kinds(seconds):
    """For so many seconds none lapses, and in the end each still has its own TTL."""
    leases = 5000 if TIME_BOUNDS else 500  # the larger number needs a share of a core
    margins_ms = []
    with Cluster() as cluster:
        node = cluster.followers()[0]
        command = [cluster.program("kinds_holder"), node.socket_path,
                   str(leases), str(NAMESPACES), str(TTL_MS)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              text=True) as holder:
            check(holder.stdout.readline() == "granted\n", "the leases were not granted")
            for second in range(1, seconds + 1):
                time.sleep(1)
                print(file=holder.stdin, flush=True)
                held, lost, jeopardy, changed, margin_ms = map(
                    int, holder.stdout.readline().split())
                check((held, lost, changed) == (leases, 0, 0),
                      f"after {second} s: {held} held, {lost} lost, {changed} with a new token")
                margins_ms.append(margin_ms)
            ttls = ttls_in_cluster(node)
        check(holder.returncode == 0, f"the holder has ended with {holder.returncode}")
    check(ttls == {f"box-{number}": TTL_MS + number for number in range(leases)},
          f"the cluster has {len(ttls)} leases with {len(set(ttls.values()))} TTLs")
    return (f"{leases} leases and TTLs over {NAMESPACES} namespaces, none lapsed, {jeopardy} times "
            f"in jeopardy; the least time left that was seen: {min(margins_ms)} ms")
