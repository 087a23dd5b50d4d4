"""DeerFlow's provider in three gateways under `tenure run`, which use no other node.

Needs DeerFlow; tests/deerflow/run starts this.
"""
import contextlib
import http.server
import json
import os
import pathlib
import select
import signal
import subprocess
import sys
import tempfile
import threading

import pytest

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "cluster/support"))

from harness import free_port, wait_until  # noqa: E402

TENURE = f"{os.environ['TENURE_BUILD']}/tenure"
DEADLINE_S = 90


class Provisioner(http.server.ThreadingHTTPServer):
    """A stand-in for DeerFlow's provisioner and its sandboxes."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.running = {}
        self.created = []
        self.stopped = []  # (sandbox, the name of the gateway that asked)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        running = dict(self.server.running)
        routes = {f"/api/sandboxes/{sandbox}": about for sandbox, about in running.items()}
        routes |= {"/api/sandboxes": {"sandboxes": list(running.values())}, "/v1/sandbox": {}}
        self.reply(routes.get(self.path))

    def do_POST(self):
        sandbox = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["sandbox_id"]
        self.server.created.append(sandbox)
        self.reply(self.server.running.setdefault(
            sandbox, {"sandbox_id": sandbox, "sandbox_url": self.server.url, "status": "Running"}))

    def do_DELETE(self):
        sandbox = self.path.rpartition("/")[2]
        self.server.stopped.append((sandbox, self.headers["X-API-Key"]))
        self.reply(self.server.running.pop(sandbox, None))

    def reply(self, body):
        self.send_response(404 if body is None else 200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


class Gateway:
    """gateway.py under `tenure run`."""

    def __init__(self, directory, name, options, provisioner):
        self.name = name
        self.socket = f"{directory}/{name}.sock"
        self.owner = None
        self.process = subprocess.Popen(
            [TENURE, "run", "--name", name, "--data", name, "--socket", self.socket, *options,
             "--", sys.executable, HERE / "gateway.py", provisioner.url, name],
            cwd=directory, env={**os.environ, "DEER_FLOW_HOME": f"{directory}/home"}, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)

    def read(self):
        assert select.select([self.process.stdout], [], [], DEADLINE_S)[0], f"{self.name} hangs"
        line = self.process.stdout.readline()
        assert line, f"{self.name} has exited"
        return line.strip()

    def ask(self, verb, argument):
        print(verb, argument, file=self.process.stdin, flush=True)
        return self.read()

    def cli(self, *words):
        return json.loads(subprocess.check_output(
            [TENURE, *words, "--json", "--socket", self.socket], timeout=DEADLINE_S))

    def leases(self):
        listed = self.cli("list", "--namespace", "deerflow:sandbox:owner")["leases"]
        return {lease["key"]: (lease["owner"], lease["token"]) for lease in listed}

    def leads(self):
        status = self.cli("status")
        return status["leader_id"] == status["node_id"]

    def kill(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.communicate(timeout=DEADLINE_S)


@pytest.fixture
def provisioner():
    with Provisioner() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def gateways(provisioner):
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        subprocess.run([TENURE, "cluster", "secret", "secret"], cwd=directory, check=True)
        fleet = []
        for number, address in enumerate(addresses, 1):
            options = ["--advertise", address, "--join", ",".join(addresses),
                       "--bootstrap-expect", "3", "--bootstrap-secret-file", "secret"]
            fleet.append(Gateway(directory, f"gateway-{number}", options, provisioner))
            stack.callback(fleet[-1].kill)
        for gateway in fleet:
            gateway.owner = gateway.read()
        yield fleet


@pytest.mark.parametrize("leads", [True, False], ids=["leader", "follower"])
def test_survivors_keep_their_sandboxes_and_adopt_the_rest(gateways, provisioner, leads):
    active = {}
    for gateway in gateways:
        active[gateway] = gateway.ask("acquire", f"active-{gateway.name}")
        gateway.ask("release", gateway.ask("acquire", f"warm-{gateway.name}"))
    victim = wait_until(lambda: [one for one in gateways if one.leads() == leads], "a victim")[0]
    first, second = survivors = [gateway for gateway in gateways if gateway is not victim]
    names = {gateway.owner: gateway.name for gateway in survivors}
    before = first.leases()
    kept = {sandbox: lease for sandbox, lease in before.items() if lease[0] in names}
    assert (len(before), len(kept)) == (6, 4)

    def is_adopted():
        leases = first.leases()
        assert kept.items() <= leases.items()  # with the same tokens, so they never lapsed
        return {sandbox for sandbox, (owner, _) in leases.items() if owner in names} == set(before)

    victim.kill()
    wait_until(is_adopted, "the survivors own all sandboxes", DEADLINE_S, pause_s=0.5)
    assert [gateway.ask("get", active[gateway]) for gateway in survivors] == ["True", "True"]

    # The victim's user returns at the other survivor. The adopter learns that when it next renews;
    # if it shut down sooner, it could claim the released key and delete the sandbox a second time.
    orphan = active[victim]
    adopter, other = survivors if first.leases()[orphan][0] == first.owner else (second, first)
    wait_until(lambda: adopter.ask("is_warm", orphan) == "True", "the adopter has it in its pool")
    assert other.ask("acquire", f"active-{victim.name}") == orphan
    wait_until(lambda: adopter.ask("is_warm", orphan) == "False", "the adopter lets go", DEADLINE_S)
    assert (sorted(provisioner.created), provisioner.stopped) == (sorted(before), [])

    # Two voters are left, so each gateway needs the other's node for its teardowns.
    owned = [(sandbox, names[owner]) for sandbox, (owner, _) in first.leases().items()]
    for gateway in survivors:
        gateway.process.terminate()
    for gateway in survivors:
        gateway.process.wait(DEADLINE_S)
    assert (sorted(provisioner.stopped), provisioner.running) == (sorted(owned), {})
