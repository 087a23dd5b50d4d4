"""Pools of one fleet on machines that each have their own engine."""

import asyncio
import hashlib
import json

import pytest
from fleet_bed import Fleet, crash
from sandbox_bed import HookedBackend, warm

from tenure.sandbox import DockerBackend

pytestmark = pytest.mark.pure

DEFAULTS = {"ttl_ms": 30_000, "grace_ms": 30_000, "reconcile_interval_ms": 10_000}


@pytest.fixture
def fleet(world):
    with Fleet(world) as made:
        yield made


@pytest.fixture
def start(fleet, monkeypatch):
    """Starts a pool under that boot id. None: it uses the engine of another machine."""
    async def start_pool(engine, boot_id):
        monkeypatch.setattr("tenure.sandbox.leave.peers._read_boot_id", lambda: boot_id)
        fleet.backend, engine.is_local = engine, boot_id is not None
        return await fleet.pool(**DEFAULTS)
    return start_pool


async def test_a_script_leaves_no_sandbox_to_another_machine(fleet, start):
    here, there = HookedBackend(), HookedBackend()
    script, other = await start(here, b"here"), await start(there, b"there")
    await warm(script, "alice", "chat")
    await warm(other, "bob", "chat")
    assert await script.shutdown() == 0 and not here.instances and there.instances
    assert await other.shutdown() == 0 and (await fleet.peer.count()).count == 0


@pytest.mark.parametrize("boot_ids", [(b"a", b"a"), (b"a", None), (None, b"a"), (None, None)])
async def test_pools_of_one_engine_keep_each_others_sandboxes(start, boot_ids):
    engine = HookedBackend()
    leaving, heir = [await start(engine, boot_id) for boot_id in boot_ids]
    await warm(leaving)
    assert await leaving.shutdown() == 0 and engine.instances
    assert await heir.shutdown() == 0 and not engine.instances


@pytest.mark.parametrize("pause_s", [0, 15], ids=["at once", "after a reconciliation"])
async def test_the_last_script_of_each_machine_stops_what_was_left_there(world, start, pause_s):
    engines = {b"here": HookedBackend(), b"there": HookedBackend()}
    firsts, lasts = [[await start(engines[name], name) for name in engines] for _ in range(2)]
    for number, first in enumerate(firsts):
        await warm(first, "alice", str(number))
        await first.shutdown()
    assert all(engine.instances for engine in engines.values())
    await asyncio.sleep(pause_s)
    world.node.fault = lambda _: 1
    assert await asyncio.gather(*(last.shutdown() for last in lasts)) == [0, 0]
    assert not any(engine.instances for engine in engines.values())


async def test_after_a_reboot_the_machine_stops_what_it_had_left(fleet, start):
    engine = HookedBackend()
    leaving, heir = await start(engine, b"before"), await start(engine, b"before")
    await warm(leaving)
    await leaving.shutdown()
    await crash(heir)
    script = await start(engine, b"after")
    assert engine.instances and await script.shutdown() == 0 and not engine.instances


@pytest.mark.parametrize("command, variables, current, is_local", [
    ("docker", {}, "", True),
    ("sudo podman", {}, "default", True),
    ("docker -H unix:///run/other.sock", {}, "", True),
    ("docker", {"DOCKER_HOST": "unix:///run/user/1000/docker.sock"}, "", True),
    ("docker", {}, "rootless", True),
    ("docker --context rootless", {}, "far", True),
    ("docker", {}, "far", False),
    ("docker -c far", {}, "", False),
    ("docker", {"DOCKER_CONTEXT": "far"}, "", False),
    ("sudo docker --context=unknown", {}, "", False),
    ("docker", {"DOCKER_HOST": "tcp://engine.invalid"}, "", False),
    ("docker -H engine.invalid:2375", {}, "", False),
    ("docker -H engine.invalid", {}, "", False),
    ("docker -Htcp://engine.invalid", {}, "", False),
    ("docker", {"DOCKER_HOST": "engine.invalid"}, "", False),
    ("podman -r", {}, "", False),
    ("ssh engine.invalid docker", {}, "", False),
    ("podman --remote", {}, "", False),
    ("podman", {"CONTAINER_HOST": "ssh://engine.invalid"}, "", False),
    ("podman", {"CONTAINER_CONNECTION": "far"}, "", False),
])
def test_which_engines_are_local(tmp_path, monkeypatch, command, variables, current, is_local):
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "CONTAINER_HOST", "CONTAINER_CONNECTION"):
        monkeypatch.setenv(name, variables.get(name, ""))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    (tmp_path / "config.json").write_text(json.dumps({"currentContext": current}))
    for name, host in ("rootless", "unix:///run/docker.sock"), ("far", "ssh://engine.invalid"):
        directory = tmp_path / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest()
        directory.mkdir(parents=True)
        (directory / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": host}}}))
    assert DockerBackend("image", network="none", docker=command.split()).is_local == is_local
