"""What many waiters of one Node.js client cost, and what they leave behind."""
import signal
import time

import pytest

from harness import check, wait_until
from http_failover import cluster_with_http_ports
from node_reports import metric
from test_nodejs import Scenario

FRONT = 17  # so many waiters for a lock have tickets


def writes(cluster):
    return metric(cluster.leader(), "raft_commands_applied_total")


def tickets(api):
    return api.result("describe", key="hot").get("waiting", 0)


@pytest.mark.rounds(1000, long=10_000)
def case_nodejs_writes_of_a_hold(rounds):
    with cluster_with_http_ports(1) as (cluster, urls):
        before = writes(cluster)
        with Scenario(cluster, urls, "line", WAITERS=str(rounds)) as scenario:
            with scenario.waiting():
                pass
            scenario.finish()
            each = (writes(cluster) - before) / rounds
            check(each <= 5, f"a hold has cost {each} writes")
            return f"{each:.2f} writes a hold, {scenario.lines('processor_ms')[0][1]} ms in all"


def case_nodejs_idle_writes():
    """With a TTL of 4 s, the holder and each waiter at the node write about once a second."""
    with cluster_with_http_ports(1) as (cluster, urls), cluster.leader().api() as api, \
            Scenario(cluster, urls, "line", WAITERS="2000", TTL_MS="4000") as scenario:
        wait_until(lambda: tickets(api) >= FRONT, "the front has tickets", 30)
        began_s, before = time.monotonic(), writes(cluster)
        time.sleep(3)
        done, seconds = writes(cluster) - before, time.monotonic() - began_s
        scenario.process.kill()
        check(done <= 2 * FRONT * (seconds + 1), f"{done} writes in {seconds:.1f} s")
        return f"{done / seconds:.0f} writes a second"


@pytest.mark.parametrize("name, count", [("SIGTERM", 20), ("SIGKILL", 2000)])
def case_nodejs_ended_waiters(name, count):
    """A ticket that the process left behind would last 10 s."""
    with cluster_with_http_ports(1) as (cluster, urls), cluster.leader().api() as api:
        api.take("hot", owner="holder", ttl_ms=600_000)
        with Scenario(cluster, urls, "only_waiters", WAITERS=str(count)) as scenario:
            wait_until(lambda: tickets(api) >= min(count, FRONT), "the front has tickets", 30)
            time.sleep(0.5)  # The first waiter goes from its try to its wait.
            scenario.process.send_signal(getattr(signal, name))
            scenario.process.wait()
        wait_until(lambda: tickets(api) == 0, "the tickets are withdrawn", 3)


def case_nodejs_dead_host():
    """A stopped process leaves its connections open, as a host without power does."""
    with cluster_with_http_ports(1) as (cluster, urls), cluster.leader().api() as api, \
            Scenario(cluster, urls, "line", WAITERS="9", TTL_MS="3000") as scenario:
        wait_until(lambda: tickets(api) == 9, "all have tickets", 30)
        scenario.process.send_signal(signal.SIGSTOP)
        token = api.owner_of("hot")["token"]

        def is_free():
            lease = api.owner_of("hot")
            check(not lease or lease["token"] == token, "a dead waiter was granted the key")
            return not lease and tickets(api) == 0

        wait_until(is_free, "the lease and the tickets expire", 15)
        scenario.process.kill()


@pytest.mark.silence
@pytest.mark.parametrize("fault", ["kill", "pause"])
def case_nodejs_failover_of_a_crowd(fault):
    """The leader, which the client dials first, fails while the line moves."""
    with cluster_with_http_ports() as (cluster, urls):
        leader = cluster.leader()
        urls.insert(0, urls.pop(cluster.nodes.index(leader)))
        with Scenario(cluster, urls, "line", WAITERS="300") as scenario:
            with scenario.waiting():
                pass
            wait_until(lambda: scenario.lines("moving"), "the line moves", 30)
            getattr(leader, fault)()
            return scenario.finish()
