"""What a cell runs on: a network with a host for each node and one for all clients, a name server,
and an access token. The victim is the node to which the clients are connected."""
import contextlib
import os
import subprocess

from harness import Cluster, check, wait_until
from hosts import Network, with_file
from name_server import NameServer
from volumes import Volume

ROOT = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", ".."))
PEER_PORT, HTTP_PORT, API_PORT = 7420, 7421, 7422
HTTP_NAME = "tenure.test"
HANG_S = 90


def tree_under_test():
    """The source and the build of the nodes and clients. The drivers are always this tree's."""
    if other := os.environ.get("TENURE_HOLDERS_TREE"):
        return os.path.abspath(other), os.path.abspath(f"{other}/build/dev")
    return ROOT, os.environ["TENURE_BUILD"]


class Bed(contextlib.ExitStack):
    """The nodes have the first hosts, then come the spare ones, and the clients have the last."""

    def start(self, node_count, spare_count, has_volumes, role="lock"):
        self.source, self.build = tree_under_test()
        self.network = self.enter_context(Network(node_count + spare_count + 1))
        self.clients_host = node_count + spare_count
        names = [HTTP_NAME, *(f"node{host + 1}.test" for host in range(node_count))]
        self.cluster = self.enter_context(Cluster(
            node_count, ["--http-hosts", ",".join(names)], ready=False, network=self.network,
            build=self.build))
        self.folder, self.nodes = self.cluster.folder, self.cluster.nodes
        self.hosts = {}  # of each node
        for host, node in enumerate(self.nodes):
            self.place(node, host)
        self.volumes = {node: self.enter_context(Volume(node))
                        for node in self.nodes if has_volumes}
        self.cluster.start()
        self.victim = next(node for node in self.cluster.followers()
                           if node.status()["role"] == "voter")
        self.token_file, self.token_id = f"{self.folder}/token", None
        self.cluster.token_file("holders", role, "default")
        self.rotate_token()
        with self.network.inside(self.clients_host):
            self.names = NameServer()
        with open(f"{self.folder}/resolv.conf", "w", encoding="ascii") as file:
            file.write("nameserver 127.0.0.1\n")
        self.client_prefix = self.open_clients_host(file.name)

    def open_clients_host(self, resolv_conf):
        """Returns the beginning of a command that runs there. One process keeps the host's mounts,
        so that each of the many clients needs only one more program to enter them."""
        host = self.enter_context(subprocess.Popen(
            [*self.network.on(self.clients_host), *with_file("/etc/resolv.conf", resolv_conf),
             "sh", "-c", "echo mounted; read _"], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        check(host.stdout.readline(), "cannot mount the clients' resolv.conf")
        return ["nsenter", f"--target={host.pid}", "--net", "--mount", "--wd", "--"]

    def place(self, node, host):
        """The node runs on that host from its next start."""
        self.hosts[node] = host
        node.host, node.prefix = self.network.address(host), self.network.on(host)
        node.port, node.api_port = PEER_PORT, API_PORT
        node.options = ["--http", f"{node.host}:{HTTP_PORT}"]

    def others(self):
        return [node for node in self.nodes if node is not self.victim]

    def ask(self, method, **parameters):
        """The result of a call at a node that no fault has touched."""
        with next(node for node in self.others() if node.is_up()).api(HANG_S) as api:
            return api.retry(lambda: api.result(method, **parameters), HANG_S)

    def let_lead(self, node):
        def leads():
            if self.cluster.leader() is node:
                return True
            self.cluster.cli(node, "cluster", "transfer", node.status()["node_id"])
        wait_until(leads, f"node {node.number} leads", HANG_S)

    def let_follow(self):
        """Makes sure that the victim does not lead."""
        if self.cluster.leader() is self.victim:
            self.let_lead(next(node for node in self.others() if node.status()["role"] == "voter"))

    def rotate_token(self):
        """As docs/access.md has it. The first call makes the file."""
        fields = self.ask("access_token", principal="holders")["fields"]
        with open(f"{self.token_file}.new", "w", encoding="ascii") as file:
            file.write(fields["token_file"])
        wait_until(lambda: all((node.status() or {}).get("access_version", 0) >= fields["version"]
                               for node in self.cluster.up()), "all nodes know the token", HANG_S)
        os.replace(file.name, self.token_file)
        if self.token_id:
            self.ask("access_change", action="revoke_token", value=self.token_id)
        self.token_id = fields["token_id"]

    @contextlib.contextmanager
    def refusing(self, nodes):
        """In the block, a client's attempt to connect to these nodes fails at once."""
        def route(verb):
            subprocess.run([*self.network.on(self.clients_host), "ip", "-batch", "-"], text=True,
                           input="".join(f"route {verb} unreachable {node.host}\n"
                                         for node in nodes), check=True)
        route("add")
        yield
        route("del")
