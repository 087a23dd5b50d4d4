"""What a crowd runs on: the servers of one system on the hosts of a network, and the driver of one
client on a host of its own."""
import contextlib
import os
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path += [os.path.dirname(HERE), os.path.join(HERE, "..", "..", "holders")]

import clients  # noqa: E402 the path comes first
import peers  # noqa: E402
from harness import wait_until  # noqa: E402
from holders_bed import HANG_S, HTTP_PORT, Bed  # noqa: E402
from hosts import Network  # noqa: E402

KEPT_TTL_MS = 30_000  # as in the drivers
GATE = {"owner": "gate", "ttl_ms": 600_000}


def start_driver(site, client: str, address: str, http_urls: list[str]) -> clients.Process:
    """Node.js calls the HTTP ports, and the other clients call `address`."""
    if client == "c":
        command = [f"{os.environ['TENURE_BUILD']}/crowd_driver", address]
    elif client == "go":
        command = [clients.go_program(f"{HERE}/go_driver", ".", "crowd"), address]
    elif client == "node":
        command = ["node", f"{HERE}/driver.mjs", f"{site.source}/client/node/tenure.mjs",
                   site.token_file, *http_urls]
    else:
        command = [sys.executable, f"{HERE}/python_crowd.py", client, address]
    return clients.Process(site, client, command, {**clients.python_environment(site),
                                                   "LD_LIBRARY_PATH": site.build})


class TenureSite(Bed):
    """Three nodes. Only here can the keys be read and held from outside."""

    can_be_read = True
    server_hosts = range(3)

    def open(self, client):
        self.start(3, 0, has_volumes=False)
        self.victim = None
        url = f"tenure://{','.join(node.host for node in self.nodes)}?token_file={self.token_file}"
        return start_driver(self, client, url,
                            [f"https://{node.host}:{HTTP_PORT}" for node in self.nodes])

    def pid(self, host):
        return self.nodes[host].process.pid

    def kill(self, host):
        self.nodes[host].kill()

    def start_again(self, host):
        self.nodes[host].start()
        wait_until(self.nodes[host].status, "the node answers", HANG_S)

    def leave_alone(self, host):
        self.victim = self.nodes[host]

    def await_service(self):
        self.ask("count")

    def leases(self, keys):
        return self.ask("owner", keys=keys)["leases"]

    def block(self, keys):
        self.ask("claim", keys=keys, **GATE)

    def unblock(self, keys):
        self.ask("release", keys=keys, owner=GATE["owner"])

    def count_waiters(self, key):
        return len(self.ask("describe", key=key)["waiters"])

    def count_writes(self):
        return self.cluster.leader().status()["commit_index"]


def prepare_peers(etcd, redis):
    """Builds what the cells share, before several of them run at once."""
    peers.choose(etcd, redis)
    peers.holders_program(os.environ["TENURE_BUILD"])


class PeerSite(contextlib.ExitStack):
    can_be_read = False
    clients_host = 3

    def open_network(self):
        self.folder = self.enter_context(tempfile.TemporaryDirectory())
        self.network = self.enter_context(Network(4))
        self.client_prefix = self.network.on(self.clients_host)


class EtcdSite(PeerSite):
    server_hosts = range(3)

    def open(self, client):
        self.open_network()
        self.etcd = peers.Etcd(self.folder, os.environ["TENURE_BUILD"], network=self.network)
        self.callback(self.etcd.stop)
        self.urls = list(self.etcd.urls)  # of the members that are to answer
        self.await_service()
        return clients.Process(self, client, self.etcd.client("etcd-crowd"), {})

    def pid(self, host):
        return self.etcd.processes[host].pid

    def kill(self, host):
        self.etcd.processes[host].kill()
        self.etcd.processes[host].wait()

    def start_again(self, host):
        self.etcd.processes[host] = self.etcd.start(host)

    def leave_alone(self, host):
        self.urls.remove(self.etcd.urls[host])

    def await_service(self):
        """It asks from a member's host, so that the crowd's host counts only its own dials."""
        subprocess.run(self.etcd.client("etcd-leader", urls=self.urls, host=0), check=True,
                       stdout=subprocess.DEVNULL, timeout=HANG_S)


class RedisSite(PeerSite):
    """One server, which syncs each write."""

    server_hosts = range(1)

    def open(self, client):
        self.open_network()
        self.redis = peers.Redis(self.folder, None, ("--protected-mode", "no"), self.network.on(0))
        self.callback(self.redis.stop)
        command = [sys.executable, f"{HERE}/python_crowd.py", "redis",
                   f"redis://{self.network.address(0)}"]
        return clients.Process(self, client, command, {})

    def pid(self, _host):
        return self.redis.process.pid

    def kill(self, _host):
        self.redis.stop()

    def start_again(self, _host):
        self.redis.start()

    def await_service(self):
        """A start has waited for that."""


CLIENTS = ("c", "threads", "asyncio", "node", "go")
SITES = {**dict.fromkeys(CLIENTS, TenureSite), "etcd": EtcdSite, "redis-py": RedisSite}
