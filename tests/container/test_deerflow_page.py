"""The start script of docs/deerflow.md, as the user and with the volume of DeerFlow's chart.

The image is the Compose example's, without its directories. `uv` and DeerFlow are stand-ins.
"""
import contextlib
import os
import pathlib
import re
import subprocess

import pytest

from harness import Skip, check, wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]
COMPOSE_GRACE_S = 10
UV = '#!/bin/sh\nshift 2\nexec "$@"\n'
APPLICATION = """
import asyncio, os, tenure

async def app(scope, receive, send):
    with tenure.Client(os.environ["PLUGIN_SOCKET"]) as client:
        await receive()
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await asyncio.sleep(12)  # longer than Compose waits by default
        print("teardown", client.take(os.urandom(8).hex(), ttl_ms=1000).kind.value, flush=True)
        await send({"type": "lifespan.shutdown.complete"})
"""


def docker(*arguments):
    return subprocess.check_output(["docker", *arguments], stderr=subprocess.STDOUT, text=True)


def lay_out(folder):
    """A Secret and volumes belong to root, and to the pod's group."""
    for name, text, mode in (("bin/uv", UV, 0o755), ("etc/secret", os.urandom(32).hex(), 0o440),
                             ("app/backend/app/gateway/app.py", APPLICATION, 0o644)):
        (folder / name).parent.mkdir(parents=True)
        (folder / name).write_text(text)
        (folder / name).chmod(mode)
        os.chown(folder / name, 0, 1000)
    for number in "123":
        (folder / number / "lost+found").mkdir(parents=True)
        os.chown(folder / number, 0, 1000)
        (folder / number).chmod(0o2775)


@pytest.mark.engine
@pytest.mark.timeout(1800)
def case_deerflow_page(tmp_path):
    if os.geteuid() != 0:
        raise Skip("only root can give volumes the owners that Kubernetes gives them")
    built = subprocess.run([ROOT / "tests/container/example", tmp_path / "example"])
    if built.returncode == 77:
        raise Skip("the example's image cannot be built here")
    built.check_returncode()
    lay_out(tmp_path)
    page = (ROOT / "docs/deerflow.md").read_text("utf-8")
    before, script, after = re.split(r"```sh\n(exec tenure run .*?)```", page, 1, re.DOTALL)
    socket = re.findall(r"tenure\+unix://([\w/.]+)", before)[-1]
    grace_s = (re.findall(r"stop_grace_period: (\d+)s", after) or [COMPOSE_GRACE_S])[0]
    network = f"tenure-deerflow-page-{os.getpid()}"
    gateways = [f"{network}-{number}" for number in "123"]
    with contextlib.ExitStack() as stack:
        docker("network", "create", "--internal", network)
        stack.callback(docker, "network", "rm", network)
        for number, name in zip("123", gateways):
            docker("run", "-d", f"--name={name}", f"--network={network}", "--user=1000:1000",
                   f"--network-alias=gateway-{number}", "--cap-drop=ALL", "--tmpfs=/run:mode=755",
                   f"--env=PLUGIN_SOCKET={socket}", "--env=GATEWAY_WORKERS=2",
                   f"-v{tmp_path}/{number}:/var/lib/tenure", f"-v{tmp_path}/etc:/etc/tenure:ro",
                   f"-v{tmp_path}/app:/app:ro", f"-v{tmp_path}/bin/uv:/usr/local/bin/uv:ro",
                   "tenure-example", "sh", "-c",
                   script.replace("gateway-1", f"gateway-{number}", 2))
            stack.callback(docker, "rm", "-f", name)
            stack.callback(lambda name=name: print(docker("logs", "--tail=20", name)))

        def has_two_workers(name):
            check(docker("ps", "-q", f"--filter=name={name}"), f"{name} has ended")
            return docker("logs", name).count("Application startup complete") == 2

        wait_until(lambda: all(map(has_two_workers, gateways)), "two workers in each", 120, 0.5)
        docker("stop", "-t", str(grace_s), *gateways)
        for name in gateways:
            check(docker("logs", name).count("teardown GRANTED") == 2, f"{name} was cut short")
            check(docker("wait", name) == "0\n", f"{name} was killed")
    check(f"--stop-grace {grace_s}s" in script, "`tenure run` is told another time than Compose")
