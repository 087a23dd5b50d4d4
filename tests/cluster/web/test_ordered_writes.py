"""Writes over HTTP take effect in their owner's order: a late one undoes no later one, and a prompt
one is never refused."""
import collections
import contextlib
import ctypes
import json
import os
import random
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cuts import set_cut
from harness import Cluster, Node, Skip, check, equal_digests, wait_until
from http_api import HTTP, HttpApi, port_of
from late_writes import PATIENT, outcome
from ordered_writes import GIVE_UP_S, TTL_MS, connect, end_of, half_close

CLONE_NEWNET = 0x40000000
SEAT = {"key": "seats", "limit": 100}

# The late write's verb and parameters. With `wait_ms` and for `withdraw` the owner waits for the
# key; otherwise it holds it.
LATE: dict[str, tuple[str, dict[str, Any]]] = {
    "release with if_token": ("release", {}),
    "release": ("release", {}),
    "release of two keys": ("release", {}),
    "release_all": ("release_all", {}),
    "take": ("take", {"ttl_ms": TTL_MS}),
    "claim destroy": ("claim", {"ttl_ms": TTL_MS, "destroy": True}),
    "claim with old meta": ("claim", {"ttl_ms": TTL_MS, "meta": "old"}),
    "acquire with a permit": ("acquire", {"ttl_ms": TTL_MS, "permits": [SEAT]}),
    "withdraw": ("withdraw", {}),
    "a wait that runs out": ("acquire", {"ttl_ms": TTL_MS, "wait_ms": 1}),
}
WAYS = ("frozen_follower", "frozen_follower_hang_up", "frozen_leader", "peer_link", "client_link")


class Owner:
    """A client with a key of its own, which it holds or waits for."""

    def __init__(self, kind: str, sends_index: bool) -> None:
        self.kind, self.sends_index = kind, sends_index
        self.name = f"{kind}, {'with' if sends_index else 'without'} index"
        self.waits = kind in ("withdraw", "a wait that runs out")
        self.last: dict[str, Any] = {"index": "0"}

    def names(self, **params: Any) -> dict[str, Any]:
        index = {"index": self.last["index"]} if self.sends_index else {}
        return {"key": self.name, "owner": self.name, **PATIENT, **index, **params}

    def acquire(self, api: HttpApi, meta: str) -> None:
        def answered() -> bool:
            reply = api.post("acquire", **self.names(ttl_ms=TTL_MS, meta=meta, wait_ms=1,
                                                     stay=True))
            self.last = reply.json if reply.status < 500 else {**self.last, **reply.json["error"]}
            return bool(reply.status == (409 if self.waits else 200))
        wait_until(answered, f"{self.name}: acquire")

    def send_late(self, api: HttpApi) -> None:
        verb, params = LATE[self.kind]
        params = self.names(**params)
        if self.kind == "release with if_token":
            params["if_token"] = self.last["outcomes"][0]["token"]
        elif self.kind == "release of two keys":
            params["keys"] = [params.pop("key"), "absent"]
        elif verb == "release_all":
            del params["key"]
        api.send_post(verb, **params)

    def possessions(self, api: HttpApi) -> Any:
        """What the owner relies on: its ticket, or else its lease with the permits."""
        found = api.post("describe", key=self.name, **PATIENT).json
        if self.waits:
            return [waiter["ticket"] for waiter in found["waiters"]]
        return found["leases"][0] and {**found["leases"][0], "ms_left": 0, "has": found["permits"]}


def enter_own_network() -> None:
    """Moves this process to a new network namespace, whose packets it may drop."""
    if not shutil.which("iptables"):
        raise Skip("no iptables; `scripts/setup --all` installs it")
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        raise Skip("needs root, to make a network namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextlib.contextmanager
def dropped(port: int) -> Iterator[None]:
    """Drops what is sent to the port within the block, except a connection's first packet."""
    rule = ["INPUT", "-p", "tcp", "--dport", str(port), "!", "--syn", "-j", "DROP"]
    subprocess.run(["iptables", "-A", *rule], check=True)
    yield
    subprocess.run(["iptables", "-D", *rule], check=True)


@contextlib.contextmanager
def delayed(way: str, cluster: Cluster, node: Node) -> Iterator[None]:
    """Holds up what is sent to the node's HTTP port within the block."""
    if way == "peer_link":
        set_cut(cluster, node, True)
        yield
        set_cut(cluster, node, False)
    elif way == "client_link":
        with dropped(port_of(node)):
            yield
    else:
        node.pause()
        yield
        node.resume()


@pytest.mark.silence
@pytest.mark.parametrize("way", WAYS)
def case_late_writes(way: str) -> str:
    """Each owner gives a write up, and acquires again at another node. Then the write arrives."""
    if way == "client_link":
        enter_own_network()
    owners = [Owner(kind, sends_index) for kind in LATE for sends_index in (False, True)
              if sends_index or not kind.startswith("release")]
    with (Cluster(3, options=HTTP, with_proxies=way == "peer_link") as cluster,
          contextlib.ExitStack() as stack):
        token_file = cluster.token_file()
        good, slow = cluster.followers()
        slow = cluster.leader() if way == "frozen_leader" else slow
        api = connect(stack, good, token_file)
        stuck = [connect(stack, slow, token_file) for _ in owners]
        for owner, connection in zip(owners, stuck):
            if owner.waits:
                outcome(api, "take", key=owner.name, owner="holder", ttl_ms=TTL_MS)
            owner.acquire(connection, "old")
        with delayed(way, cluster, slow):
            for owner, connection in zip(owners, stuck):
                owner.send_late(connection)
            time.sleep(GIVE_UP_S)
            if way in ("frozen_follower_hang_up", "client_link"):
                for connection in stuck:
                    half_close(connection)
            for owner in owners:
                owner.acquire(api, "new")
                if owner.waits:  # this keeps the ticket alive, however slow the machine is
                    connect(stack, good, token_file).send_post(
                        "acquire", **owner.names(ttl_ms=TTL_MS, wait_ms=60000, stay=True))
            before = [owner.possessions(api) for owner in owners]
        ends = collections.Counter(map(end_of, stuck))
        check(all(before), f"an owner has nothing to lose: {before}")
        stuck_node = connect(stack, slow, token_file)
        stuck_node.post("describe", key="any", **PATIENT)  # it waits for the node's withdrawals
        harmed = [owner.name for owner, had in zip(owners, before) if owner.possessions(api) != had]
        check(not harmed, f"{len(harmed)} of {len(owners)} late writes did harm: {harmed}")
        check(ends["OVERTAKEN"] + ends["dropped"] > len(owners) / 2,
              f"the writes failed for another reason: {ends}")
        cluster.digests()
    return f"none of {len(owners)} late writes did harm: {dict(ends)}"


@pytest.mark.silence
@pytest.mark.parametrize("disguise", ["resent_reply", "late_handshake", "continue"])
def case_late_write_looks_recent(disguise: str) -> None:
    """The kernel says that the node has just sent data, or that the connection is new. Yet the
    take was given up before its owner acquired the key again."""
    enter_own_network()
    lease = {"key": "k", "owner": "a"}
    with Cluster(1, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        node, token_file = cluster.nodes[0], cluster.token_file()
        port, local = port_of(node), stack.enter_context(node.api())
        late = connect(stack, node, token_file, tls=False)
        local.claim(ttl_ms=TTL_MS, **lease)
        if disguise == "resent_reply":
            node.pause()
            late.send_post("count")
        elif disguise == "late_handshake":
            late.close()  # the next request connects again
        with dropped(port):
            if disguise == "resent_reply":
                node.resume()
                late.receive()
            late.send("POST", "take", json.dumps({**lease, **PATIENT, "ttl_ms": TTL_MS}).encode(),
                      {"Expect": "100-continue" if disguise == "continue" else None})
            time.sleep(GIVE_UP_S)
            half_close(late)
            token = local.claim(ttl_ms=TTL_MS, **lease)["token"]
        end = end_of(late)
        held = local.owner_of("k")
        check(held and held["token"] == token, f"the late take replaced the lease: {end}")
        check(end in ("OVERTAKEN", "dropped"), f"it failed for another reason: {end}")


@pytest.mark.silence
def case_late_withdrawal() -> None:
    """A waiter's node freezes. The waiter hangs up and goes on at another, and the node wakes."""
    with Cluster(3, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file, frozen = cluster.token_file(), cluster.followers()[0]
        api, first, second = (connect(stack, node, token_file)
                              for node in (cluster.leader(), frozen, cluster.leader()))
        waiter = Owner("withdraw", sends_index=False)
        wait = waiter.names(ttl_ms=TTL_MS, wait_ms=60000, stay=True)
        outcome(api, "take", key=waiter.name, owner="holder", ttl_ms=TTL_MS)
        first.send_post("acquire", **wait)
        ticket = wait_until(lambda: waiter.possessions(api), "it has a ticket")
        frozen.pause()
        half_close(first)
        waiter.acquire(second, "new")
        second.send_post("acquire", **wait)
        frozen.resume()
        end_of(first)
        check(waiter.possessions(connect(stack, frozen, token_file)) == ticket, "it lost its place")


def case_own_withdrawal() -> None:
    """A wait that runs out, or hangs up, gives up its place: it does not overtake itself."""
    with Cluster(1, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        api, waiting = (connect(stack, cluster.nodes[0], token_file) for _ in range(2))
        waiter = Owner("withdraw", sends_index=True)
        outcome(api, "take", key=waiter.name, owner="holder", ttl_ms=TTL_MS)
        ended = waiting.post("acquire", **waiter.names(ttl_ms=2000, wait_ms=1500))
        check(ended.status == 409 and not waiter.possessions(api), f"it ran out: {ended.body}")
        waiting.send_post("acquire", **waiter.names(ttl_ms=TTL_MS, wait_ms=60000))
        wait_until(lambda: waiter.possessions(api), "it has a ticket")
        half_close(waiting)
        end_of(waiting)
        check(not waiter.possessions(api), "it has hung up")


def case_shared_ticket() -> None:
    """Two waits of one owner share a ticket. It goes with the last of them, even the older one."""
    with Cluster(1, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        api, older = (connect(stack, cluster.nodes[0], token_file) for _ in range(2))
        waiter = Owner("withdraw", sends_index=False)
        outcome(api, "take", key=waiter.name, owner="holder", ttl_ms=TTL_MS)
        older.send_post("acquire", **waiter.names(ttl_ms=TTL_MS, wait_ms=60000))
        wait_until(lambda: waiter.possessions(api), "it has a ticket")
        newer = api.post("acquire", **waiter.names(ttl_ms=TTL_MS, wait_ms=1))
        check(newer.status == 409, f"the newer wait runs out: {newer.body}")
        half_close(older)
        end_of(older)
        check(not waiter.possessions(api), "the ticket is left, and keeps others from the key")


def prioritize(nodes: list[Node]) -> None:
    """A write is prompt only if its node reads it within 250 ms, so the nodes' loops must not wait
    for the other tests on this machine."""
    try:
        for node in nodes:
            os.setpriority(os.PRIO_PROCESS, node.process.pid, -20)
    except PermissionError:
        raise Skip("this needs the right to raise a priority") from None


@pytest.mark.silence
def case_slow_commit() -> None:
    """A prompt take is done however long its commit takes, though the lease was renewed on
    another connection."""
    with Cluster(3, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file, lease = cluster.token_file(), {"key": "k", "owner": "a"}
        prioritize(cluster.nodes)
        leader, node = cluster.leader(), cluster.followers()[0]
        api, renewer = (connect(stack, node, token_file) for _ in range(2))
        outcome(api, "acquire", ttl_ms=TTL_MS, **lease)
        outcome(renewer, "renew", ttl_ms=TTL_MS, **lease)
        time.sleep(GIVE_UP_S)
        with delayed("frozen_leader", cluster, leader):
            api.send_post("take", ttl_ms=TTL_MS, **PATIENT, **lease)
            time.sleep(GIVE_UP_S)
        end = end_of(api)
        check(end == "200", f"a prompt take ends with {end}")


def node_counter(node: Node, name: str) -> int:
    with node.api() as api:
        return int(api.result("metrics")["fields"][name])


def case_index() -> None:
    """`index` also stops what no node can recognize: a request that a proxy sends later."""
    with Cluster(1, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        node, lease = cluster.nodes[0], {"key": "k", "owner": "a"}
        api = connect(stack, node, cluster.token_file())
        old = api.post("acquire", ttl_ms=TTL_MS, index="0", **lease).json["index"]
        renewed = api.post("renew", ttl_ms=TTL_MS, index="0", **lease)
        check(renewed.status == 200, f"a renewal ignores it: {renewed.body}")
        for index in old, "0", str(2**64 - 1):
            late = api.post("release", index=index, **lease)
            error = late.json.get("error", {})
            check((late.status, error.get("status")) == (503, "OVERTAKEN"), late.body)
            check(int(renewed.json["index"]) < int(error["index"]) < 2**32, late.body)
        check(node_counter(node, "tenure_calls_unavailable_total") == 0, "it counts as an outage")
        for wrong in int(old), "", "-1", None:
            refusal = api.post("release", index=wrong, **lease)
            check(refusal.status == 400 and refusal.json["error"]["field"] == "index", refusal.body)
        check(outcome(api, "release", index=error["index"], **lease)["outcome"] == "RELEASED",
              "the index of the refusal is good")


@pytest.mark.quick
def case_release_needs_index() -> None:
    """To the node, a release that a proxy has delayed looks like a new one."""
    with Cluster(1, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        api = connect(stack, cluster.nodes[0], cluster.token_file())
        token = outcome(api, "acquire", key="k", owner="a", ttl_ms=TTL_MS)["token"]
        for verb, params in (("release", {"key": "k"}), ("release", {"keys": ["k"]}),
                             ("release", {"key": "k", "if_token": token}), ("release_all", {})):
            refusal = api.post(verb, owner="a", **params)
            check(refusal.status == 400 and refusal.json["error"]["field"] == "index" and
                  b"of your last reply" in refusal.body, f"{verb} {params}: {refusal.body}")
        check(is_held(api), "a refused release has ended the lease")


def case_permits_draw_tokens() -> None:
    """Tokens grow for each key that a lease guards, on every port, and for a marker too."""
    with (Cluster(1, options=HTTP, with_api=True) as cluster, contextlib.ExitStack() as stack):
        node, token_file = cluster.nodes[0], cluster.token_file()
        local, remote = stack.enter_context(node.api()), node.remote(token_file)
        stack.callback(remote.close)
        web = connect(stack, node, token_file)
        ports: dict[str, Callable[..., Any]] = {
            "socket": lambda verb, permits, **params:
                local.one(verb, **params, **{"!permits": permits}),
            "network": lambda verb, permits, **params:
                remote.one(verb, **params, **{"!permits": permits}),
            "http": lambda verb, **params: outcome(web, verb, **params)}
        for port, ask in ports.items():
            for verb, flags in ("claim", {"destroy": True}), ("claim", {}), ("acquire", {}):
                name = f"{port} {verb} {flags}"
                one, two = ({"key": f"{name} {number}", "exclusive": True} for number in (1, 2))
                lease = {"key": name, "owner": "a", "ttl_ms": TTL_MS, **flags}
                ask(verb, permits=[one], **lease)
                other = local.take(two["key"], owner="b", ttl_ms=TTL_MS)["token"]
                local.one("release", two["key"], owner="b")
                both = int(ask(verb, permits=[one, two], **lease)["token"])
                check(both > other, f"{name}: the token {both} follows {other}")
                again = int(ask(verb, permits=[one, two], **lease)["token"])
                check((again == both) == (port == "http" or bool(flags)), f"{name}: a repeat")


def is_held(api: HttpApi) -> bool:
    return api.get("owner", key="k").json["leases"] != [None]


@pytest.mark.timeout(300)
def case_prompt_writes(seed: int) -> str:
    """One owner writes through all nodes and a sidecar: on idle, new and half-closed connections,
    and beside renewals. Without `index`, a write may be refused only if it is half-closed, or
    crosses another call."""
    rng, done = random.Random(seed), threading.Event()
    with Cluster(4, options=HTTP, ready=False) as cluster, contextlib.ExitStack() as stack:
        *voters, sidecar = cluster.nodes
        cluster.start(voters)
        sidecar.options.append("--no-vote")
        sidecar.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready()
        token_file = cluster.token_file()
        prioritize(cluster.nodes)
        pool = [connect(stack, node, token_file, tls=False) for node in 25 * cluster.nodes]
        lease = {"key": "k", "owner": "a"}
        cycle = [("acquire", {"ttl_ms": TTL_MS, **lease}), ("claim", {"ttl_ms": TTL_MS, **lease}),
                 ("release", lease), ("take", {"ttl_ms": TTL_MS, **lease}),
                 ("release_all", {"owner": "a"})]
        index = "0"
        for verb, params in 40 * cycle:
            reply = rng.choice(pool).post(verb, index=index, **PATIENT, **params)
            check(reply.status == 200, f"{verb} with index: {reply.body}")
            index = reply.json["index"]

        renewed_s = 0.0  # when the last renewal ended; infinite during one

        def renew(api: HttpApi) -> None:
            nonlocal renewed_s
            while not done.wait(0.05):
                renewed_s = float("inf")
                api.post("renew", ttl_ms=TTL_MS, **lease)
                renewed_s = time.monotonic()

        renewer = threading.Thread(target=renew, args=[pool.pop()])
        renewer.start()
        stack.callback(renewer.join)
        stack.callback(done.set)
        ends: collections.Counter[str] = collections.Counter()
        was_dropped = False  # such a write may still be under way
        for verb, params in 333 * [call for call in cycle if "release" not in call[0]]:
            if rng.random() < 0.7:
                api, sent_s = rng.choice(pool), time.monotonic()
                api.send_post(verb, **PATIENT, **params)
                end = end_of(api)
                if renewed_s < sent_s and not was_dropped:
                    check(end == "200", f"a prompt {verb} ends with {end} after "
                                        f"{time.monotonic() - sent_s:.3f} s")
                ends[end] += 1
                continue
            with HttpApi(rng.choice(cluster.nodes), token_file, tls=False) as new:
                new.send_post(verb, **PATIENT, **params)
                if rng.random() < 0.3:
                    half_close(new)
                end = end_of(new)
            was_dropped = end == "dropped"
            ends[end] += 1
        # A busy node may drop its reply to a half-closed connection.
        check(ends["200"] + ends["dropped"] > 900, f"prompt writes are refused: {ends}")
        keys = [f"{number:030}" for number in range(3000)]  # these become several commands
        for half, reader in (keys[:1500], pool[0]), (keys[1500:], pool[4]):  # both at node 1
            outcome(pool[1], "claim", keys=half, owner="a", ttl_ms=TTL_MS)
            reader.post("count")
        time.sleep(GIVE_UP_S)
        pool[0].send_post("claim", keys=keys, owner="a", ttl_ms=TTL_MS, destroy=True, **PATIENT)
        end = end_of(pool[0])
        check(end == "200", f"a large prompt teardown ends with {end}")
        equal_digests(voters)
    return f"999 writes without index: {dict(ends)}; 200 with it: all done"
