"""With the flag `!only_new`, the owner's own lease refuses a claim or an acquire."""
import contextlib

import pytest

from harness import Cluster, check, wait_until
from http_api import HttpApi

ONLY_NEW = {"!only_new": True}
MINE = {"owner": "me", "ttl_ms": 600_000}


def is_own_refusal(outcome):
    holder = outcome.get("holder", {})
    return (outcome["outcome"], holder.get("owner"), holder.get("token")) == ("HELD", "me", 0)


def tickets(api):
    return [waiter["ticket"] for waiter in api.result("describe", key="k")["waiters"]]


@pytest.mark.quick
def case_only_new_spares_own_lease():
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        asks = [("claim", {}), ("claim", {"destroy": True}), ("claim", {"wait_ms": 10}),
                ("acquire", {}), ("acquire", {"wait_ms": 10, "stay": True})]
        for first, words in asks:
            granted = api.one(first, "k", **MINE, **words, **ONLY_NEW)
            check(granted["outcome"] == "GRANTED", f"{first} {words} of a free key: {granted}")
            for verb, more in asks:
                outcome = api.one(verb, "k", owner="me", ttl_ms=1000, **more, **ONLY_NEW)
                check(is_own_refusal(outcome), f"{verb} {more}: {outcome}")
            lease = api.owner_of("k")
            check((lease["token"], lease["ttl_ms"]) == (granted["token"], 600_000), lease)
            check(not tickets(api), "a refusal has left a ticket")
            refused = api.claim("k", owner="peer", ttl_ms=1000, **ONLY_NEW)
            check(refused["holder"]["token"] == granted["token"], f"a peer got {refused}")
            api.one("release", "k", owner="me")
        api.claim("k", owner="me", ttl_ms=10)
        wait_until(lambda: api.owner_of("k") is None, "the lease expires")
        check(api.claim("k", **MINE, **ONLY_NEW)["outcome"] == "GRANTED", "an old lease refuses")


@pytest.mark.parametrize("verb", ["claim", "acquire"])
def case_only_new_grants_one_waiter(verb):
    """One owner waits twice at each node."""
    with Cluster(3) as cluster, contextlib.ExitStack() as stack, cluster.leader().api() as api:
        api.claim("k", owner="peer", ttl_ms=600_000)
        waiters = [stack.enter_context(node.api()) for node in cluster.nodes * 2]
        for waiter in waiters:
            waiter.send(verb, key="k", **MINE, wait_ms=5000, deadline_ms=20_000, **ONLY_NEW)
            waiter.owner_of("k")  # the node has read the wait
        api.one("release", "k", owner="peer")
        outcomes = [waiter.receive()[1].result["outcomes"][0] for waiter in waiters]
        granted = [outcome["token"] for outcome in outcomes if not is_own_refusal(outcome)]
        check(granted == [api.owner_of("k")["token"]], outcomes)
        wait_until(lambda: not tickets(api), "the ticket ends", 3)


@pytest.mark.parametrize("verb", ["claim", "acquire"])
@pytest.mark.parametrize("end", ["release", "take", "withdraw"])
def case_only_new_outwaits_own_owner(verb, end):
    """The wait goes on until the owner's lease or ticket has ended. Only a ticket's end takes a
    timer to notice, which a wait below two seconds does not have."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api, cluster.nodes[0].api() as waiter:
        if end == "withdraw":
            api.claim("p", owner="peer", ttl_ms=600_000)
            api.one("acquire", "k", **MINE, **ONLY_NEW, wait_ms=10, stay=True,
                    **{"!permits": [{"key": "p"}]})
        else:
            api.claim("k", **MINE)
        waiter.send(verb, key="k", **MINE, wait_ms=5000 if end == "withdraw" else 1900,
                    deadline_ms=20_000, **ONLY_NEW)
        waiter.owner_of("k")  # the node has read the wait
        api.claim("other", **MINE)  # and has refused it
        if end == "withdraw":
            api.result("withdraw", key="k", owner="me")
        elif end == "take":
            api.one("take", "k", owner="peer", ttl_ms=10)
        else:
            api.one("release", "k", owner="me")
        outcome = waiter.receive()[1].result["outcomes"][0]
        check(outcome["outcome"] == "GRANTED" and not outcome.get("held_before"), outcome)


@pytest.mark.quick
def case_only_new_beside_own_ticket():
    """A wait shares a ticket that is like its own. Any other call is refused, and spares it."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        api.claim("k", owner="peer", ttl_ms=600_000)
        wait = {**MINE, "wait_ms": 10, "stay": True, **ONLY_NEW}
        api.one("acquire", "k", **wait)
        ticket = tickets(api)
        check(len(ticket) == 1, "it has no ticket")
        check(api.one("acquire", "k", **wait)["holder"]["owner"] == "peer", "it did not wait")
        api.one("release", "k", owner="peer")
        for verb, words in (("claim", {**MINE, **ONLY_NEW}), ("acquire", {**MINE, **ONLY_NEW}),
                            ("acquire", {**wait, "!permits": [{"key": "p"}]})):
            outcome = api.one(verb, "k", **words)
            check(is_own_refusal(outcome), f"{verb} {words}: {outcome}")
            check(tickets(api) == ticket, f"{verb} {words} has changed the ticket")
        check(api.one("acquire", "k", **wait)["outcome"] == "GRANTED", "the wait was refused")


def case_only_new_where_it_is_invalid():
    with Cluster(1, ["--http=127.0.0.1:0"]) as cluster, cluster.nodes[0].api() as api:
        for verb, words, field in (("claim", {"keys": ["k", "k"], **ONLY_NEW}, "only_new"),
                                   ("claim", {"key": "k", "!only_new": 1}, "only_new"),
                                   ("claim", {"key": "k", "only_new": True}, "!only_new"),
                                   ("take", {"key": "k", **ONLY_NEW}, "only_new"),
                                   ("renew", {"key": "k", **ONLY_NEW}, "only_new")):
            error = api.call(verb, **MINE, **words).error
            check(error and (error.code, error.names["field"]) == ("INVALID", field),
                  f"{verb} {words}: {error}")
        with HttpApi(cluster.nodes[0], cluster.token_file()) as http:
            for name in "only_new", "!only_new":
                answer = http.post("claim", key="k", **MINE, **{name: True})
                check(answer[0] == 400 and "only_new" in str(answer[1]), answer)
        check(api.owner_of("k") is None, "an invalid call was granted")
