"""The order of writes over HTTP does not refuse an owner's concurrent or closely spaced calls."""
import collections
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from distance import distant_cluster
from harness import Cluster, check, check_time, equal_digests, wait_until
from http_api import HTTP, HttpApi
from test_late_requests import PATIENT, outcome, set_cut
from test_ordered_writes import GIVE_UP_S, TTL_MS, end_of, wait_reported

LEASE = {"key": "k", "owner": "a"}


def connect_all(stack, nodes, token_file):
    return [stack.enter_context(HttpApi(node, token_file, tls=False)) for node in nodes]


def call(api, verb, **params):
    api.send_post(verb, **PATIENT, **params)
    return end_of(api)


@contextlib.contextmanager
def renewing(apis, **lease):
    """Renews on each connection, one call after the other."""
    done = threading.Event()

    def renew(api):
        while not done.wait(0.005):
            api.post("renew", ttl_ms=TTL_MS, **lease)

    with ThreadPoolExecutor(len(apis)) as pool:
        renewers = pool.map(renew, apis)
        try:
            yield
        finally:
            done.set()
        list(renewers)


def case_claims_of_one_owner():
    """A claim that only extends is served however old its `index` is, and keeps the token."""
    with distant_cluster(20) as (cluster, token_file), contextlib.ExitStack() as stack:
        apis = connect_all(stack, 4 * cluster.nodes, token_file)
        lease = {**LEASE, "ttl_ms": TTL_MS, "meta": "mine"}
        token = outcome(apis[0], "claim", **lease)["token"]
        for index in {}, {"index": "0"}:
            with ThreadPoolExecutor(len(apis)) as pool:
                ends = sum(pool.map(lambda api: collections.Counter(
                    call(api, verb, **lease, **index) for verb in 5 * ("claim", "acquire")), apis),
                    collections.Counter())
            check(ends == {"200": 160}, f"with {index}: {ends}")
        check(outcome(apis[0], "claim", **lease)["token"] == token, "the token has changed")
        check(call(apis[0], "claim", **{**lease, "meta": "old"}, index="0") == "OVERTAKEN",
              "a late claim replaces the metadata")
        equal_digests(cluster.nodes[:3])


@pytest.mark.parametrize("round_trip_ms, sync_ms", [(0, 300), (80, 100)])
@pytest.mark.xfail(reason="a prompt release without `index` can be overtaken")
def case_serial_calls_round_the_nodes(round_trip_ms, sync_ms):
    """Each call goes to a node that has not yet heard of the one before."""
    with (distant_cluster(round_trip_ms, sync_ms) as (cluster, token_file),
          contextlib.ExitStack() as stack):
        apis = connect_all(stack, cluster.nodes, token_file)
        cycle = [("acquire", {"ttl_ms": TTL_MS}), ("take", {"ttl_ms": TTL_MS}), ("release", {})]
        ends = collections.Counter(call(api, verb, **LEASE, **params)
                                   for api, (verb, params) in zip(3 * apis, 4 * cycle))
        check(ends == {"200": 12}, ends)


@pytest.mark.parametrize("round_trip_ms, sync_ms", [(80, 0), (0, 300)])
@pytest.mark.xfail(reason="a prompt release without `index` can be overtaken")
def case_release_of_many_keys(round_trip_ms, sync_ms):
    keys = [f"{number:050}" for number in range(4000)]
    with (distant_cluster(round_trip_ms, sync_ms) as (cluster, token_file),
          contextlib.ExitStack() as stack):
        nodes = [cluster.leader(), cluster.followers()[0], cluster.nodes[3]]
        leader, *others = connect_all(stack, nodes, token_file)
        for api in others:
            outcome(api, "claim", keys=keys, owner="a", ttl_ms=TTL_MS)
            outcome(leader, "renew", key=keys[-1], owner="a", ttl_ms=TTL_MS)
            end = call(api, "release", keys=keys, owner="a")
            left = leader.get("count").json["count"]
            check((end, left) == ("200", 0), f"{end}, and {left} stay")


@pytest.mark.time_bound
@pytest.mark.xfail(reason="a prompt release without `index` can be overtaken")
def case_release_all_beside_renewals():
    """It is done on a busy and on an idle connection. An `index` cannot show that it is prompt."""
    with distant_cluster(20) as (cluster, token_file), contextlib.ExitStack() as stack:
        apis = connect_all(stack, cluster.nodes, token_file)
        stack.enter_context(renewing(connect_all(stack, cluster.nodes, token_file), **LEASE))
        ends = collections.Counter()
        for pause_s in 0.1, GIVE_UP_S:
            for api in apis:
                index = api.post("claim", ttl_ms=TTL_MS, **LEASE).json.get("index", "0")
                time.sleep(pause_s)
                ends[call(api, "release_all", owner="a")] += 1
        check(ends["200"] >= 7, ends)
        check_time(ends["200"] == 8, f"a node has stalled for 250 ms: {ends}")
        outcome(apis[0], "claim", ttl_ms=TTL_MS, **LEASE)
        refusal = apis[0].post("release_all", owner="a", index=index)
        check(refusal.status == 503 and b"stop that first" in refusal.body, refusal.body)


def case_waits_of_one_owner():
    """All are granted, though they have renewed their common ticket in turn."""
    with distant_cluster() as (cluster, token_file), contextlib.ExitStack() as stack:
        holder, *apis = connect_all(stack, 2 * cluster.nodes, token_file)
        outcome(holder, "claim", key="k", owner="holder", ttl_ms=TTL_MS)
        for api in apis:
            api.send_post("acquire", ttl_ms=2000, wait_ms=30000, **LEASE)
        wait_until(lambda: holder.get("describe", key="k").json["waiters"], "they have a ticket")
        time.sleep(2)
        outcome(holder, "release", key="k", owner="holder")
        ends = collections.Counter(map(end_of, apis))
        check(ends == {"200": len(apis)}, ends)
        equal_digests(cluster.nodes[:3])


def case_release_that_is_barely_late():
    """A release that ended UNKNOWN after 60 ms leaves alone the lease that its owner took next."""
    with Cluster(3, options=HTTP, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        wait_reported(cluster)
        follower = cluster.followers()[0]
        near, far = connect_all(stack, [cluster.leader(), follower], token_file)
        time.sleep(1.5)  # until the follower knows the leader's clock
        outcome(far, "acquire", ttl_ms=TTL_MS, **LEASE)
        set_cut(cluster, follower, True)
        far.send_post("release", timeout_ms=60, **LEASE)
        end_of(far)
        outcome(near, "acquire", ttl_ms=TTL_MS, **LEASE)
        set_cut(cluster, follower, False)
        time.sleep(0.6)
        check(near.post("claim", key="k", owner="b", ttl_ms=TTL_MS).status == 409, "two hold it")
