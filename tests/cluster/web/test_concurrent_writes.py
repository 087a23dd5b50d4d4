"""The order of writes over HTTP does not refuse an owner's concurrent or closely spaced calls."""
import collections
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cuts import set_cut
from distant_clusters import distant_cluster
from harness import Cluster, check, equal_digests, wait_until
from http_api import HTTP, HttpApi
from late_writes import PATIENT, outcome
from ordered_writes import GIVE_UP_S, TTL_MS, end_of, half_close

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


@pytest.mark.silence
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


@pytest.mark.silence
@pytest.mark.parametrize("round_trip_ms, sync_ms", [(0, 300), (80, 100)])
def case_serial_calls_round_the_nodes(round_trip_ms, sync_ms):
    """Each call goes to a node that has not yet heard of the one before."""
    with (distant_cluster(round_trip_ms, sync_ms) as (cluster, token_file),
          contextlib.ExitStack() as stack):
        apis = connect_all(stack, cluster.nodes, token_file)
        cycle = [("acquire", {"ttl_ms": TTL_MS}), ("take", {"ttl_ms": TTL_MS}),
                 ("claim", {"ttl_ms": TTL_MS, "meta": "new"})]
        ends = collections.Counter(call(api, verb, **LEASE, **params)
                                   for api, (verb, params) in zip(3 * apis, 4 * cycle))
        check(ends == {"200": 12}, ends)


@pytest.mark.silence
@pytest.mark.parametrize("round_trip_ms, sync_ms", [(80, 0), (0, 300)])
def case_change_of_many_keys(round_trip_ms, sync_ms):
    keys = [f"{number:050}" for number in range(4000)]
    with (distant_cluster(round_trip_ms, sync_ms) as (cluster, token_file),
          contextlib.ExitStack() as stack):
        nodes = [cluster.leader(), cluster.followers()[0], cluster.nodes[3]]
        leader, *others = connect_all(stack, nodes, token_file)
        for api in others:
            outcome(api, "claim", keys=keys, owner="a", ttl_ms=TTL_MS)
            outcome(leader, "renew", key=keys[-1], owner="a", ttl_ms=TTL_MS)
            end = call(api, "claim", keys=keys, owner="a", ttl_ms=TTL_MS, destroy=True)
            check(end == "200", f"the change to markers ends with {end}")
            outcome(leader, "release", keys=keys, owner="a", index=leader.index())


@pytest.mark.silence
def case_take_beside_renewals():
    """It is done at the node that renews, on a busy and on an idle connection."""
    with distant_cluster(20) as (cluster, token_file), contextlib.ExitStack() as stack:
        stalled = 0
        for node in cluster.nodes:
            api, *renewers = connect_all(stack, 5 * [node], token_file)
            with renewing(renewers, **LEASE):
                for pause_s in 0.1, GIVE_UP_S:
                    outcome(api, "claim", ttl_ms=TTL_MS, **LEASE)
                    # On a busy connection, the node's 250 ms count from its previous reply.
                    since_s = time.monotonic() + (pause_s if pause_s == GIVE_UP_S else 0)
                    time.sleep(pause_s)
                    end = call(api, "take", ttl_ms=TTL_MS, **LEASE)
                    if end == "OVERTAKEN" and time.monotonic() - since_s > 0.2:
                        stalled += 1
                    else:
                        check(end == "200", f"the take ends with {end}")
        check(stalled <= 1, f"{stalled} of 8 are refused")


@pytest.mark.silence
def case_take_beside_renewals_elsewhere():
    """A renewal at another node may come from a client that has given the take up. So the
    take is refused, and both ways out that the error names work."""
    with distant_cluster(80) as (cluster, token_file), contextlib.ExitStack() as stack:
        one, other = cluster.followers()[0], cluster.nodes[3]
        far, near, *renewers = connect_all(stack, [one] + 9 * [other], token_file)

        take = {**LEASE, "ttl_ms": TTL_MS}
        outcome(near, "claim", **take)
        with renewing(renewers, **LEASE):
            error = wait_until(lambda: far.post("take", **take, **PATIENT).json.get("error"),
                               "it is refused")
            check(error["status"] == "OVERTAKEN" and
                  "stop that first, or send all of its calls to one node" in str(error), error)
            wait_until(lambda: call(near, "take", **take) == "200", "one node serves", 5)
        index = far.post("release_all", owner="a", index="0").json["error"]["index"]
        check(call(far, "release_all", owner="a", index=index) == "200", "the renewals have ended")
        check(far.get("count").json["count"] == 0, "the lease stays")


@pytest.mark.silence
@pytest.mark.parametrize("round_trip_ms, sync_ms", [(0, 0), (20, 300)])
def case_waits_of_one_owner(round_trip_ms, sync_ms):
    """All are granted, though they have renewed their common ticket in turn."""
    with (distant_cluster(round_trip_ms, sync_ms) as (cluster, token_file),
          contextlib.ExitStack() as stack):
        holder, *apis = connect_all(stack, 2 * cluster.nodes, token_file)
        outcome(holder, "claim", key="k", owner="holder", ttl_ms=TTL_MS)
        for api in apis:
            api.send_post("acquire", ttl_ms=2000, wait_ms=30000, **LEASE)
        wait_until(lambda: holder.get("describe", key="k").json["waiters"], "they have a ticket")
        time.sleep(2)
        outcome(holder, "release", key="k", owner="holder", index=holder.index())
        ends = collections.Counter(map(end_of, apis))
        check(ends == {"200": len(apis)}, ends)
        equal_digests(cluster.nodes[:3])


@pytest.mark.silence
def case_waits_that_differ_in_meta():
    """One grant overtakes the other wait. Repeating that call sets its `meta` on the same lease."""
    with distant_cluster() as (cluster, token_file), contextlib.ExitStack() as stack:
        holder, *apis = connect_all(stack, 3 * [cluster.leader()], token_file)
        waits = dict(zip(("old", "new"), apis))
        outcome(holder, "claim", key="k", owner="holder", ttl_ms=TTL_MS)
        for meta, api in waits.items():
            api.send_post("acquire", ttl_ms=TTL_MS, wait_ms=30000, meta=meta, **LEASE)
            time.sleep(GIVE_UP_S)
        outcome(holder, "release", key="k", owner="holder", index=holder.index())
        metas = {end_of(api): meta for meta, api in waits.items()}
        check(set(metas) == {"200", "OVERTAKEN"}, metas)
        first, = holder.get("owner", key="k").json["leases"]
        outcome(holder, "acquire", ttl_ms=TTL_MS, meta=metas["OVERTAKEN"], **LEASE)
        last, = holder.get("owner", key="k").json["leases"]
        check((first["meta"], last["meta"], last["token"]) ==
              (metas["200"], metas["OVERTAKEN"], first["token"]), (first, last))


@pytest.mark.silence
def case_short_wait_beside_a_long_one():
    """The short wait at another node withdraws their common ticket. The long one queues again."""
    with distant_cluster() as (cluster, token_file), contextlib.ExitStack() as stack:
        holder, long, short = connect_all(stack, cluster.nodes[:3], token_file)

        def tickets():
            return {each["ticket"] for each in holder.get("describe", key="k").json["waiters"]}

        outcome(holder, "claim", key="k", owner="holder", ttl_ms=TTL_MS)
        long.send_post("acquire", ttl_ms=TTL_MS, wait_ms=50000, **LEASE)
        first = wait_until(tickets, "it has a ticket")
        call(short, "acquire", ttl_ms=TTL_MS, wait_ms=1, stay=True, **LEASE)
        check(tickets() == first, "`stay` keeps the place")
        call(short, "acquire", ttl_ms=TTL_MS, wait_ms=1, **LEASE)
        wait_until(lambda: tickets() - first, "it has a new ticket")
        outcome(holder, "release", key="k", owner="holder", index=holder.index())
        check(end_of(long) == "200", "the long wait is not granted")


@pytest.mark.silence
@pytest.mark.parametrize("way", ["node_dies", "retransmitted"])
def case_writes_given_up_early(way):
    """Clients give up within 250 ms of their requests' arrival, and acquire at another node."""
    late = {"take": {"ttl_ms": TTL_MS}, "claim": {"ttl_ms": TTL_MS, "meta": "old"}}
    with distant_cluster() as (cluster, token_file), contextlib.ExitStack() as stack:
        leader, follower = cluster.leader(), cluster.followers()[0]
        near, *stuck = connect_all(stack, [leader] + 2 * [follower], token_file)
        time.sleep(1.5)  # until the follower knows the leader's count
        for api, verb in zip(stuck, late):
            outcome(api, "acquire", key=verb, owner=verb, ttl_ms=TTL_MS)
        if way == "retransmitted":
            time.sleep(0.19)  # to the node, the first transmissions were lost
        set_cut(cluster, follower, True)
        for api, verb in zip(stuck, late):
            api.send_post(verb, key=verb, owner=verb, **late[verb])
        time.sleep(0.08)
        if way == "node_dies":
            follower.pause()  # unlike a kill, this resets no link that still holds the writes
        for api in stuck:
            half_close(api)
        had = [(outcome(near, "acquire", key=verb, owner=verb, ttl_ms=TTL_MS, meta="new")["token"],
                "new") for verb in late]
        set_cut(cluster, follower, False)
        time.sleep(0.6)
        leases = near.post("owner", keys=list(late), **PATIENT).json["leases"]
        follower.resume()
        check([lease and (lease["token"], lease.get("meta")) for lease in leases] == had, leases)


def case_take_that_is_barely_late():
    """A take that ended UNKNOWN after 60 ms leaves alone the lease that its owner took next."""
    with Cluster(3, options=HTTP, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        follower = cluster.followers()[0]
        near, far = connect_all(stack, [cluster.leader(), follower], token_file)
        time.sleep(1.5)  # until the follower knows the leader's count
        outcome(far, "acquire", ttl_ms=TTL_MS, **LEASE)
        set_cut(cluster, follower, True)
        far.send_post("take", ttl_ms=TTL_MS, timeout_ms=60, **LEASE)
        end_of(far)
        token = outcome(near, "acquire", ttl_ms=TTL_MS, **LEASE)["token"]
        set_cut(cluster, follower, False)
        time.sleep(0.6)
        check(near.get("owner", key="k").json["leases"][0]["token"] == token, "it was replaced")
