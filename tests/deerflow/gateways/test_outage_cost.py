"""What an outage costs a gateway with many sandboxes, and that no lesser fault fails a turn.

`-s` shows the figures.
"""
import atexit
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from deerflow.community.aio_sandbox import aio_sandbox_provider as aio
from deerflow.config.sandbox_config import SandboxConfig, SandboxOwnershipConfig

import tenure.deerflow
from chats import Turn
from distant_clusters import DelayingProxy
from gateway_fleet import Fleet
from harness import Cluster, wait_until
from manual_pages import temporary_folder
from redis_port import Wire
from stand_ins import Provisioner
from ways import NetworkPort, Plugin, RedisPort, is_serving

SANDBOXES = 50
LIMIT_S = 10  # Two waits of the plugin are longer.


def shut_down(provider):
    """DeerFlow raises at the end if sandboxes are left, as it does with a dead Redis."""
    try:
        provider.shutdown()
    except RuntimeError as error:
        assert "during AIO shutdown" in str(error)


LOOPS = {
    "reconcile": lambda provider: provider._reconcile_orphans(),
    "renew": lambda provider: provider._renew_owned_leases(),
    "reap": lambda provider: provider._cleanup_idle_sandboxes(0.001),
    "evict": lambda provider: provider._evict_oldest_warm(),
    "shut_down": shut_down,
}


@contextlib.contextmanager
def provider_with_sandboxes(url, monkeypatch):
    """DeerFlow's provider alone, so that a test can run one loop. Half its sandboxes are warm."""
    with Provisioner() as provisioner, temporary_folder() as home:
        monkeypatch.setenv("DEER_FLOW_HOME", home)
        ownership = SandboxOwnershipConfig(type="redis", redis_url=url,
                                           renewal_interval_seconds=600)
        sandbox = SandboxConfig(use="deerflow.community.aio_sandbox:AioSandboxProvider",
                                ownership=ownership, provisioner_url=provisioner.url)
        monkeypatch.setattr(aio, "get_app_config",
                            lambda: SimpleNamespace(sandbox=sandbox, stream_bridge=None))
        monkeypatch.setattr(aio.AioSandboxProvider, "_register_signal_handlers", lambda self: None)
        provider = aio.AioSandboxProvider()
        for number in range(SANDBOXES):
            about = provisioner.create(f"box-{number}")
            provider._register_created_sandbox(None, about["sandbox_id"], aio.SandboxInfo(
                about["sandbox_id"], about["sandbox_url"], container_id=about["container_id"]))
            if number % 2:
                provider.release(about["sandbox_id"])
        try:
            yield provider, provisioner
        finally:
            atexit.unregister(provider.shutdown)
            shut_down(provider)


def seconds_of(function, *arguments):
    began_s = time.monotonic()
    function(*arguments)
    return time.monotonic() - began_s


@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("kind", [Plugin, NetworkPort])
def test_loop_waits_once(kind, loop, tmp_path, monkeypatch):
    tenure.deerflow.install()
    with contextlib.ExitStack() as stack:
        way = kind(stack, tmp_path)
        provider, provisioner = stack.enter_context(
            provider_with_sandboxes(way.variables(1)["TENURE_URL"], monkeypatch))
        with way.outage(()):
            took_s = seconds_of(LOOPS[loop], provider)
        print(f"{kind.__name__}, {loop}: {took_s:.1f} s")
        assert took_s < LIMIT_S and len(provisioner.running()) == SANDBOXES


def test_balancer_spares_the_waits_of_the_redis_port(tmp_path, monkeypatch):
    tenure.deerflow.install(allow_other_urls=True)
    with contextlib.ExitStack() as stack:
        way = RedisPort(stack, tmp_path)
        provider, _ = stack.enter_context(
            provider_with_sandboxes(way.variables(1)["TENURE_REDIS_URL"], monkeypatch))
        with way.outage((), survivors=1), Wire(way.cluster.nodes[0].redis_port) as wire:
            took_s = seconds_of(LOOPS["reconcile"], provider)
            direct_s = seconds_of(wire.ask, "GET", "box")
            assert not is_serving(way.port)
        print(f"behind HAProxy, reconcile: {took_s:.1f} s; one call at the node: {direct_s:.1f} s")
        assert took_s < LIMIT_S and direct_s > 2


@pytest.mark.parametrize("kind", [Plugin, NetworkPort])
def test_gateway_that_starts_in_an_outage(kind):
    with Fleet(kind, 1) as fleet, ThreadPoolExecutor(1) as pool:
        for number in range(SANDBOXES):
            fleet.provisioner.create(f"box-{number}")
        with fleet.way.outage(()):
            (gateway,) = fleet.start().gateways
            assert "sandbox ownership is in Tenure" in gateway.log()
            first, health_s = pool.submit(Turn(gateway).end), []
            while not first.done():
                health_s.append(gateway.health_s())
            assert first.result().sandbox is None
            crowd = [Turn(gateway) for _ in range(20)]
            chat_s = seconds_of(lambda: Turn(gateway, commands=0).end())
            assert not any(turn.end().sandbox for turn in crowd)
        time.sleep(1)
        Turn(gateway).served()
        print(f"{kind.__name__}: /health takes up to {max(health_s):.1f} s, and a chat without a "
              f"sandbox {chat_s:.1f} s beside 20 failing turns")
        assert max(health_s) < 2 * LIMIT_S  # A gateway's first turn also loads its tools.


class Distant(Plugin):
    """The nodes are 300 ms from each other, there and back."""

    def __init__(self, stack, folder):
        self.cluster = stack.enter_context(Cluster(3, ready=False))
        for node in self.cluster.nodes:
            node.proxy = DelayingProxy(node.port, self.cluster.source_of)
        self.cluster.start()
        for node in self.cluster.nodes:
            node.proxy.delay_s = 0.15


def users_turns(gateways, end_s):
    """One user's turns, at each gateway in turn."""
    turns = [Turn(gateways[0]).end()]
    while time.monotonic() < end_s:
        turns.append(Turn(gateways[len(turns) % len(gateways)], turns[0].thread).end())
    return turns


@pytest.mark.parametrize("kind, kills", [(Distant, False), (NetworkPort, True)],
                         ids=["distant", "leader_kills"])
def test_lesser_fault_fails_no_turn(kind, kills):
    with Fleet(kind) as fleet, ThreadPoolExecutor(3) as pool:
        fleet.callback(fleet.print_logs)
        gateways, end_s = fleet.start().gateways, time.monotonic() + 40
        with fleet.keeping_idle():
            users = [pool.submit(users_turns, gateways, end_s) for _ in range(3)]
            while kills and time.monotonic() < end_s:
                time.sleep(max(0, 5 - seconds_of(fleet.way.kill_leader, gateways)))
            turns = [user.result() for user in users]
        print(f"{kind.__name__}: {sum(map(len, turns))} turns")
        for of_user in turns:
            assert len({turn.served().sandbox for turn in of_user}) == 1
        assert not any("Tenure does not answer" in gateway.log() for gateway in gateways)
        wait_until(lambda: not fleet.provisioner.running(), "no sandbox is left", 60)
