"""The named files of docs/python.md do what the page says. python/installed runs the others."""
import contextlib
import importlib.metadata
import importlib.util
import os
import pathlib
import signal
import socket
import subprocess
import sys

import pytest

import tenure
from console import ROOT, SAVED_FILE
from harness import Cluster, Skip, check, wait_until

# The page's advice for asyncio, applied to its worker.
ASYNC_WORKER = """
import asyncio, signal, tenure.aio

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with tenure.aio.Client() as client, client.lock("import", ttl_ms=60_000):
        print("working", flush=True)
        await asyncio.sleep(600)

asyncio.run(main())
"""
MODULE_LEVEL_CLIENTS = """
import asyncio, pytest, tenure, tenure.aio

client, async_client = tenure.Client(), tenure.aio.Client()

async def claim_under_lock():
    async with async_client.lock("async-lock", ttl_ms=60_000):
        return await async_client.claim("async", ttl_ms=60_000, owner=tenure.new_owner())

@pytest.mark.parametrize("repeat", range(3))
def test_the_node_is_empty(repeat):
    with client.lock("lock", ttl_ms=60_000):
        assert client.claim("blocking", ttl_ms=60_000, owner=tenure.new_owner())
    assert asyncio.run(claim_under_lock())
"""


@pytest.fixture(name="client")
def client_of_a_reader(tmp_path, monkeypatch):
    """Saves the page's files in the working directory, and points TENURE_SOCKET at a new node."""
    page = pathlib.Path(ROOT, "docs/python.md").read_text("utf-8")
    for content, name in SAVED_FILE.findall(page):
        (tmp_path / name).write_text(content)
    with Cluster(1) as cluster:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("PYTHONPATH", f"{ROOT}/client/python", prepend=os.pathsep)
        monkeypatch.setenv("TENURE_SOCKET", cluster.nodes[0].socket_path)
        with tenure.Client() as client:
            yield client


@contextlib.contextmanager
def python(*arguments):
    with subprocess.Popen([sys.executable, "-B", *arguments], stdout=subprocess.PIPE,
                          text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("handler", ["exit", "cancel", "none"])
def case_python_guide_sigterm(client, handler):
    """Only a worker without a handler leaves its key held."""
    worker = pathlib.Path("worker.py").read_text("utf-8")
    programs = {"exit": worker, "cancel": ASYNC_WORKER,
                "none": worker.replace("signal.signal(", "# signal.signal(")}
    with python("-c", programs[handler]) as process:
        check(process.stdout.readline() == "working\n", "the worker does not start")
        process.send_signal(signal.SIGTERM)
        process.wait()
    lease = client.owner("import")
    check(bool(lease) == (handler == "none"), f"after SIGTERM, the key's lease is {lease}")


def case_python_guide_election(client):
    """The service campaigns again after a loss, and has resigned when it exits."""
    if not all(map(importlib.util.find_spec, ("fastapi", "uvicorn"))):
        raise Skip("no fastapi or uvicorn; `scripts/setup --all` installs them")
    if importlib.metadata.version("fastapi").startswith("0.92."):
        with open("service.py", "a", encoding="utf-8") as service:
            # Debian 12's FastAPI ignores the argument `lifespan`, which its router does have.
            service.write("app.router.lifespan_context = lifespan\n")
    election = client.election("scheduler")
    with python("-m", "uvicorn", "service:app", "--uds", "web.sock") as process:
        wait_until(election.leader, "the service leads")
        client.take("scheduler", ttl_ms=60_000)
        client.release("scheduler")
        wait_until(election.leader, "the service leads again")
        said = subprocess.check_output(["curl", "-s", "--unix-socket", "web.sock", "web/leader"])
        name = f"{socket.gethostname()}:{process.pid}"
        check(said.decode() == f'{{"leader":"{name}"}}', f"/leader answers {said}")
        said = subprocess.check_output(
            ["curl", "-s", "-X", "POST", "--unix-socket", "web.sock", "web/reports/1"])
        check(said.startswith(b'{"token":'), f"the handler with a lock answers {said}")
        check(client.owner("report/1") is None, "the handler has not released its lock")
        process.send_signal(signal.SIGTERM)
        process.wait()
    check(election.leader() is None, "the service has not resigned")


def case_python_guide_conftest(client):
    """Clients that are created on import leave the cluster of TENURE_SOCKET alone."""
    pathlib.Path("test_jobs.py").write_text(MODULE_LEVEL_CLIENTS, "utf-8")
    with python("-m", "pytest", "-q", "test_jobs.py", "test_report.py") as process:
        said = process.communicate()[0]
    check("4 passed" in said, said)
    leases = list(client.leases())
    check(not leases, f"the tests have left {leases} on the real cluster")
