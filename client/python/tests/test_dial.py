"""When the search for a node begins which attempt, in virtual time. The attempts are scripted;
tests/holders has real balancers."""

import contextlib
import socket

import pytest

from tenure import UnavailableError, now_ns
from tenure._internal.rpc.remote.dial import Dial
from tenure._internal.rpc.remote.nodes import Node, Nodes
from tenure._internal.rpc.tasks import TASKS

pytestmark = pytest.mark.pure

LOOK_MS = 20  # An attempt may begin or end so much later than it is due.


class Network:
    """`route(port)` gives the name of the node that an attempt reaches: "good", "silent",
    "refusing", "alerting" for one that refuses after `login_ms`, or any other for one without a
    leader. `open` has the names of open connections."""

    def __init__(self, world, ports, route, login_ms=0):
        self.nodes = Nodes(("127.0.0.1", port) for port in ports)
        self.nodes.hosts = tuple(sorted(self.nodes.hosts, key=lambda host: host.port))
        self.open, self.begun = [], []
        self._world, self._route, self._login_ms = world, route, login_ms

    async def dial(self, deadline_ms=5000, needs_leader=False):
        with contextlib.closing(Dial(self.nodes, self._attempt)) as dial:
            return await dial.run(TASKS, now_ns() + deadline_ms * 10**6, needs_leader)

    def _attempt(self, address):
        name = self._route(address.host.port)
        self.begun.append(self._world.ms)
        if name == "refusing":
            return UnavailableError("refused", status="NOT_CONNECTED")
        connection = Connection(self.open, name)
        ours, theirs = socket.socketpair()
        if name != "silent":
            self._world.loop.call_later(self._login_ms / 1000, theirs.close)
        with ours, theirs:
            try:
                yield ours, False
            except GeneratorExit:
                connection.close()
                raise
        if name == "alerting":
            connection.close()
            return UnavailableError(f"alert {address.host.port}", status="NOT_CONNECTED")
        node = Node(address)
        node.leaderless_ns = 0 if name == "good" else now_ns()
        return connection, self.nodes.meet(node, name)


class Connection:
    def __init__(self, names, name):
        names.append(name)
        self.close = lambda: names.remove(name)


def least_connected(network, bad, others):
    """A balancer whose good node has so many connections of other clients."""
    return lambda _: bad if network().open.count(bad) < others else "good"


@pytest.mark.parametrize("bad, round_ms", [("leaderless", 100), ("silent", 500)])
async def test_a_balancer_is_dialled_until_it_gives_up_its_bad_node(world, bad, round_ms):
    network = Network(world, [1], least_connected(lambda: network, bad, 100))
    network.nodes.failed_ns = now_ns()
    await network.dial()
    assert network.open == ["good"] and len(network.begun) == 1 + 3 + 12 + 48 + 65
    assert 4 * round_ms <= world.ms <= 4 * (round_ms + LOOK_MS)


async def test_a_node_that_may_be_restarting_gets_time_before_the_redials(world):
    network = Network(world, [1], lambda _: "silent")
    network.nodes.failed_ns = now_ns()
    network.nodes.expect_restart(Node(network.nodes.hosts[0].addresses[0]))
    await network.dial(deadline_ms=2900)
    assert [ms // 100 for ms in network.begun] == [0, 25, 25, 25]


async def test_a_restarted_node_will_do_before_it_has_a_leader(world):
    network = Network(world, [1], lambda _: "leaderless")
    network.nodes.expect_restart(Node(network.nodes.hosts[0].addresses[0]))
    await network.dial()
    assert network.open == ["leaderless"] and len(network.begun) == 1


async def test_an_election_after_a_crash_is_not_prolonged_by_the_silent_node(world):
    network = Network(world, [1, 2, 3], lambda port: "silent" if port == 1 else f"node-{port}")
    network.nodes.expect_restart(Node(network.nodes.hosts[0].addresses[0]))
    await network.dial()
    assert network.open == ["node-2"] and world.ms <= 3 * (500 + LOOK_MS)


async def test_without_a_failover_a_silent_address_gets_one_more_attempt_in_two_seconds(world):
    network = Network(world, [1], lambda _: "silent")
    assert "no answer" in str(await network.dial())
    assert [ms // 1000 for ms in network.begun] == [0, 2, 4] and network.open == []


async def test_the_pauses_grow_at_random_once_every_node_is_silent(world):
    network = Network(world, [1, 2, 3], lambda _: "silent")
    network.nodes.failed_ns = now_ns()
    await network.dial(deadline_ms=10_000)
    pauses = [after - before for before, after in zip(network.begun, network.begun[1:])]
    assert 5 <= len(pauses) <= 7 and max(pauses[:2]) <= 500 + LOOK_MS
    for pause_ms, longest_ms in zip(pauses[2:], (1000, 2000, 4000, 4000, 4000)):
        assert longest_ms / 2 <= pause_ms < longest_ms


async def test_a_client_that_is_pinned_to_a_node_without_a_leader_searches_once(world):
    network = Network(world, [1], lambda _: "leaderless")
    for _ in range(2):
        await network.dial()
    assert network.open == ["leaderless"] * 2 and len(network.begun) == 1 + 128 + 1
    assert isinstance(await network.dial(needs_leader=True), UnavailableError)
    assert network.open == ["leaderless"] * 2


@pytest.mark.parametrize("ports, attempts", [([1], 16), ([1, 2, 3], 3)])
async def test_an_election_costs_few_attempts(world, ports, attempts):
    network = Network(world, ports, lambda _: f"leaderless-{len(network.begun) % 3}")
    await network.dial()
    assert len(network.open) == 1 and len(network.begun) == attempts


async def test_a_call_keeps_half_of_its_time_for_a_node_without_a_leader(world):
    network = Network(world, [1], lambda _: "leaderless")
    await network.dial(deadline_ms=100)
    assert network.open == ["leaderless"] and 50 <= world.ms <= 50 + LOOK_MS


async def test_a_client_that_knows_a_good_node_does_not_fall_back_to_the_bad_one(world):
    def route(_):
        return "leaderless" if 0 < len(network.begun) < 10 else "good"

    network = Network(world, [1], route)
    await network.dial()
    await network.dial(deadline_ms=300)
    assert network.open == ["good"] * 2 and 200 <= world.ms <= 200 + 2 * LOOK_MS


@pytest.mark.parametrize("login_ms", [2250, 9000])
async def test_a_slow_attempt_goes_on_beside_the_next(world, login_ms):
    network = Network(world, [1, 2, 3], lambda _: "good", login_ms)
    for number in (1, 2):
        network.begun.clear()
        await network.dial(deadline_ms=20_000)
        assert 0 <= world.ms - number * login_ms <= number * LOOK_MS
    assert network.open == ["good"] * 2 and len(network.begun) == 3


async def test_calls_too_short_to_try_two_addresses_get_past_the_silent_ones(world):
    network = Network(world, [1, 2, 3], lambda port: "good" if port == 3 else "silent")
    for port in (1, 2):
        assert f":{port}: no answer" in str(await network.dial(deadline_ms=100))
    await network.dial(deadline_ms=100)
    assert network.open == ["good"] and world.ms == 200


async def test_a_search_that_is_cut_short_names_each_hosts_earlier_failure(world):
    network = Network(world, [1, 2, 3], lambda _: "alerting", login_ms=40)
    whole, short = str(await network.dial()), str(await network.dial(deadline_ms=5))
    assert "earlier" not in whole and ":1: no answer" in short
    assert all(f":{port}, earlier: alert {port}" in short for port in (1, 2, 3))


async def test_a_login_makes_the_client_forget_the_earlier_failures(world):
    states = {1: "refusing", 2: "good"}
    network = Network(world, [1, 2], states.get)
    await network.dial()
    states.update({1: "silent", 2: "silent"})
    assert "refused" not in str(await network.dial())


async def test_a_node_that_comes_back_is_found_while_another_is_silent(world):
    def route(port):
        return "silent" if port == 2 else "good" if port == 1 and world.ms > 1000 else "refusing"

    network = Network(world, [1, 2, 3], route)
    network.nodes.failed_ns = now_ns()
    await network.dial()
    assert network.open == ["good"] and world.ms <= 1000 + 3 * (500 + LOOK_MS)
