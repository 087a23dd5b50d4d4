"""A gateway with the plugin says that ownership is in Tenure only if it is."""
import importlib.util

import pytest

from chats import HANG_S, Turn
from gateway_fleet import Fleet
from harness import wait_until
from ways import Plugin

# The short name, in the versions of DeerFlow that have one.
AIO = ("aio" if importlib.util.find_spec("deerflow.sandbox.catalog") else
       "deerflow.community.aio_sandbox:AioSandboxProvider")


@pytest.fixture(scope="module")
def fleet():
    with Fleet(Plugin, 1) as fleet:
        yield fleet


@pytest.fixture
def gateway(fleet):
    (gateway,) = fleet.gateways
    yield gateway
    gateway.kill()
    print(gateway.log()[-3000:])


def test_lease_of_a_chat_is_in_tenure(fleet, gateway):
    fleet.configure(use=AIO)
    gateway.start().wait_healthy()
    assert "sandbox ownership is in Tenure" in gateway.log()
    turn = Turn(gateway, commands=None).begun()
    code, listed = fleet.way.cluster.cli_json(
        fleet.way.cluster.nodes[0], "list", "--namespace", "deerflow:sandbox:owner")
    assert code == 0 and [lease["key"] for lease in listed["leases"]] == [*fleet.provisioner.pods]
    turn.served()


@pytest.mark.parametrize("ownership", [{"type": "redis", "redis_url": "$STREAMS_URL"}, None],
                         ids=["redis_url", "no_section"])
def test_gateway_that_would_use_redis_does_not_start(fleet, gateway, ownership):
    """Without the section, DeerFlow takes the Redis of its streams."""
    fleet.configure(use=AIO, ownership=ownership)
    gateway.start()
    wait_until(lambda: gateway.process.poll() is not None or gateway.health_s(),
               "it exits or serves", HANG_S, 0.2)
    assert gateway.process.poll(), "it has started"
    assert "redis_url must be tenure+unix://" in gateway.log()
    assert "ownership is in Tenure" not in gateway.log()


def test_provider_that_keeps_no_ownership(fleet, gateway):
    fleet.configure(use="deerflow.sandbox.local:LocalSandboxProvider")
    gateway.start().wait_healthy()
    assert "ownership is NOT in Tenure" in gateway.log()
    assert "ownership is in Tenure" not in gateway.log()
