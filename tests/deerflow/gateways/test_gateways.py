"""Three real gateways through faults, in each way of connecting and on a real Redis.

The tests judge from outside. A turn must keep one sandbox from beginning to end, unless its own
gateway stops. After each test, no sandbox may be left.
"""
import time

import pytest

from chats import Turn, end_all_turns, ended_turns, long_turns
from gateway_fleet import RENEWAL_S, TTL_S, Fleet
from ways import NetworkPort, Plugin, Redis, RedisPort, Replicas

WAYS = {"plugin": Plugin, "network_port": NetworkPort, "redis_port": RedisPort,
        "tenure_run": Replicas, "control": Redis}


@pytest.fixture(scope="module", params=WAYS)
def started(request):
    with Fleet(WAYS[request.param]) as fleet:
        yield fleet.start()


@pytest.fixture
def fleet(started):
    yield started
    started.print_logs()
    end_all_turns()
    for gateway in started.gateways:
        if gateway.process.poll() is not None:
            gateway.start().wait_healthy()


def test_gateways_name_their_store_before_their_first_turn(fleet):
    for gateway in fleet.gateways:
        assert ("sandbox ownership is in Tenure" in gateway.log()) == fleet.way.has_plugin


def test_killed_leader(fleet):
    turns = dict(zip(fleet.gateways, long_turns(fleet.gateways)))
    with fleet.keeping_idle():
        warm = ended_turns(fleet.gateways)
        turns.pop(fleet.way.kill_leader(fleet.gateways), None)
        returns = {old: Turn(gateway, old.thread) for old, gateway in zip(warm, reversed(turns))}
        for old, new in returns.items():
            assert new.served().sandbox == old.sandbox
    for turn in turns.values():
        turn.served()
    fleet.wait_reaped()


def test_killed_gateway(fleet):
    """One of its users returns at another gateway, and stays while the rest are adopted."""
    victim, *survivors = fleet.gateways
    doomed, *turns = long_turns(fleet.gateways)
    returning, idle = ended_turns([victim, victim])
    victim.kill()
    turns.append(Turn(survivors[0], returning.thread, commands=None).begun())
    assert turns[-1].sandbox == returning.sandbox
    fleet.wait_reaped(lambda: fleet.provisioner.running() & {doomed.sandbox, idle.sandbox})
    for turn in turns:
        turn.served()
    fleet.wait_reaped()


def test_rolling_restart(fleet):
    """A user moves on just before its gateway stops. That gateway has not renewed since, and so
    still counts the sandbox among those that it must tear down."""
    for number, gateway in enumerate(fleet.gateways, 1):
        with fleet.keeping_idle():
            moving, idle = ended_turns([gateway, gateway])
            turn = Turn(fleet.gateways[number % 3], moving.thread, commands=None).begun()
            gateway.stop()
        assert fleet.provisioner.stopped_by.get(idle.sandbox) == gateway.name
        fleet.way.restart_node(number)
        gateway.start().wait_healthy()
        assert turn.served().sandbox == moving.sandbox
    fleet.wait_reaped()


def test_outage_beyond_the_ttl(fleet):
    turns = long_turns(fleet.gateways)
    with fleet.way.outage(fleet.gateways):
        end_s = time.monotonic() + TTL_S + RENEWAL_S
        for chat in [Turn(gateway, commands=0) for gateway in fleet.gateways]:
            chat.end()
        assert Turn(fleet.gateways[0]).end().sandbox is None, "a sandbox without an owner"
        time.sleep(max(0, end_s - time.monotonic()))
    time.sleep(1)
    for turn in [Turn(gateway) for gateway in fleet.gateways]:
        turn.served()
    time.sleep(TTL_S + RENEWAL_S)  # the grace, after which a lease that has lapsed is adopted
    for turn in turns:
        turn.served()
    fleet.wait_reaped()
