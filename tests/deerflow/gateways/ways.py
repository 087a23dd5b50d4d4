"""The ways in which a gateway reaches its ownership store, as docs/deerflow.md prints them.

Each way starts its servers in an `ExitStack`, and knows how to hurt them.
"""
import contextlib
import os
import pathlib
import re
import signal
import subprocess

import yaml

from console import ROOT
from harness import Cluster, Endpoint, Skip, free_port, leader_of, wait_until
from redis_port import REDIS_SERVER, Wire, await_port, redis_cluster

MANUAL = "\n".join(pathlib.Path(ROOT, "docs", page).read_text("utf-8")
                   for page in ("deerflow.md", "pool-reference.md"))
HAPROXY = f"{ROOT}/build/servers/usr/sbin/haproxy"
TENURE = f"{os.environ['TENURE_BUILD']}/tenure"


def block(word):
    """The only block of the two pages that has the word."""
    (found,) = [text for text in re.findall(r"```\w+\n(.*?)```", MANUAL, re.DOTALL)
                if word in text]
    return found


def start(stack, *command):
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process


def is_serving(port):
    with contextlib.suppress(OSError), Wire(port) as wire:
        return wire.ask("EXISTS", "nothing") == 0


class Plugin:
    """The plugin, with a node beside each gateway."""

    has_plugin = True

    def __init__(self, stack, folder):
        self.cluster = stack.enter_context(Cluster(3))

    def configuration(self):
        return {**yaml.safe_load(block("$TENURE_URL")), **yaml.safe_load(block("plugins:"))}

    def variables(self, number):
        return {"TENURE_URL": f"tenure+unix://{self.cluster.nodes[number - 1].socket_path}"}

    def script(self, number, port):
        command = re.search(r"uv run .*--port", block("tenure cluster dev"))[0]
        return f"cd backend && exec {command} {port}"

    def wait_ready(self):
        self.cluster.wait_ready()

    def kill_leader(self, gateways):
        """Kills it and starts it again. Returns the gateway that has died with it, if any."""
        (leader := self.cluster.leader()).kill()
        leader.start()
        self.wait_ready()

    def restart_node(self, number):
        (node := self.cluster.nodes[number - 1]).stop(60)
        node.start()
        self.wait_ready()

    @contextlib.contextmanager
    def outage(self, gateways, survivors=0):
        """`survivors`: how many nodes go on running."""
        for node in (victims := self.cluster.nodes[survivors:]):
            node.kill()
        try:
            yield
        finally:
            for node in victims:
                node.start()
            self.wait_ready()


class NetworkPort(Plugin):
    """The plugin as a remote client."""

    def __init__(self, stack, folder):
        self.cluster = stack.enter_context(Cluster(3, with_api=True))
        self.url = self.cluster.url()

    def variables(self, number):
        return {"TENURE_URL": self.url}


class RedisPort(Plugin):
    """DeerFlow's own store at the Redis port, behind the page's HAProxy."""

    has_plugin = False

    def __init__(self, stack, folder):
        if not os.path.exists(HAPROXY):
            raise Skip("no haproxy in build/servers; `scripts/setup --all` unpacks it")
        self.cluster, self.port = stack.enter_context(redis_cluster(3)), free_port()
        text = block("listen tenure-redis").replace("bind :6379", f"bind 127.0.0.1:{self.port}")
        for node in self.cluster.nodes:
            await_port(node.redis_port)
            text = text.replace(f"node{node.number}:6379", f"127.0.0.1:{node.redis_port}")
        (folder / "haproxy.cfg").write_text(f"global\n    maxconn 1000\n{text}")
        start(stack, HAPROXY, "-f", folder / "haproxy.cfg")
        self.wait_ready()

    def configuration(self):
        return yaml.safe_load(block("$TENURE_REDIS_URL"))

    def variables(self, number):
        return {"TENURE_REDIS_URL": f"redis://127.0.0.1:{self.port}/0"}

    def wait_ready(self):
        super().wait_ready()
        wait_until(lambda: is_serving(self.port), "HAProxy has a node")


class Redis(RedisPort):
    """The control: DeerFlow's own store on one Redis with a log, as in its Compose file."""

    def __init__(self, stack, folder):
        self.port = free_port()
        self.start = lambda: start(stack, REDIS_SERVER, "--bind", "127.0.0.1", "--port",
                                   str(self.port), "--appendonly", "yes", "--dir", folder)
        self.server = self.start()
        self.wait_ready()

    def wait_ready(self):
        wait_until(lambda: is_serving(self.port), "Redis serves")

    def kill_leader(self, gateways):
        with self.outage(gateways):
            pass

    def restart_node(self, number):
        self.kill_leader(())

    @contextlib.contextmanager
    def outage(self, gateways):
        self.server.kill()
        self.server.wait()
        try:
            yield
        finally:
            self.server = self.start()
            self.wait_ready()


class Replicas(Plugin):
    """The plugin under `tenure run`, so that the gateways are the cluster."""

    def __init__(self, stack, folder):
        self.folder, self.ports = folder, [free_port() for _ in range(3)]
        subprocess.run([TENURE, "cluster", "secret", folder / "secret"], check=True)
        self.nodes = [Endpoint() for _ in self.ports]
        for number, node in enumerate(self.nodes, 1):
            node.socket_path = f"{folder}/{number}/run/api.sock"
            (folder / str(number)).mkdir()  # its volume

    def variables(self, number):
        return {"TENURE_URL": f"tenure+unix://{self.nodes[number - 1].socket_path}"}

    def script(self, number, port):
        text = block("tenure run").replace("gateway-1", f"gateway-{number}", 2)
        text = re.sub(r"gateway-(\d):7420", lambda at: f"127.0.0.1:{self.ports[int(at[1]) - 1]}",
                      text)
        for old, new in (("/etc/tenure", self.folder),
                         ("/var/lib/tenure", f"{self.folder}/{number}"),
                         ("0.0.0.0 --port 8001", f"127.0.0.1 --port {port}"),
                         ("PYTHONPATH=. ", "")):
            text = text.replace(old, str(new))
        return text

    def wait_ready(self):
        wait_until(lambda: all(node.is_ready() for node in self.nodes), "all nodes are ready", 60)

    def kill_leader(self, gateways):
        victim = gateways[self.nodes.index(wait_until(lambda: leader_of(self.nodes), "a leader"))]
        victim.kill()
        return victim

    def restart_node(self, number):
        """It restarts with its gateway."""

    @contextlib.contextmanager
    def outage(self, gateways):
        """The nodes hang, since `tenure run` would restart them after a kill."""
        pids = [pid for gateway in gateways for pid in subprocess.check_output(
            ["pgrep", "-P", str(gateway.process.pid), "-x", "tenured"]).split()]
        for pid in pids:
            os.kill(int(pid), signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in pids:
                os.kill(int(pid), signal.SIGCONT)
            self.wait_ready()
