"""The paths from the clients to the nodes. Each leads all clients to the victim at first."""
import contextlib
import os
import socket
import subprocess

from api import RemoteApi
from holders_bed import API_PORT, HANG_S, HTTP_NAME, HTTP_PORT, ROOT
from harness import Skip, check, wait_until
from hosts import CUT

HAPROXY = f"{ROOT}/build/servers/usr/sbin/haproxy"


class NodeList:
    """The addresses of all nodes. lock.sh and lock.go take one URL, which leads to the victim."""

    node_count, spare_count = 3, 0
    is_pinned = False  # whether the libraries can reach no other node than the victim
    has_http = True

    def __init__(self, bed):
        self.bed = bed
        self.last_hop = bed.clients_host  # the host that connects to the nodes
        bed.names.addresses[HTTP_NAME] = [bed.victim.host]

    def hosts(self):
        return [node.host for node in self.bed.nodes]

    def http_hosts(self):
        """The same, as the certificates of the HTTP port name them."""
        return self.hosts()

    def address(self):
        return f"tenure://{','.join(self.hosts())}?token_file={self.bed.token_file}"

    def steering(self):
        """A block in which new connections reach only the victim."""
        return self.bed.refusing(self.bed.others())

    def disturb(self, watch):
        """What happens to the path before the fault. `watch` checks the holders meanwhile."""

    def start_again(self, node):
        node.start()

    def heal(self):
        pass


class Socket(NodeList):
    """The victim's socket, with the access token."""

    is_pinned, has_http = True, False

    def address(self):
        return f"tenure://{self.bed.victim.socket_path}?token_file={self.bed.token_file}"


class PlainSocket(Socket):
    """The same by its path, for which the libraries have code of their own."""

    def address(self):
        return self.bed.victim.socket_path


class SilentNames(NodeList):
    """A name for each node, and a name server that falls silent before the fault."""

    def __init__(self, bed):
        super().__init__(bed)
        bed.names.addresses.update(zip(self.hosts(), ([node.host] for node in bed.nodes)))

    def hosts(self):
        return [f"node{node.number}.test" for node in self.bed.nodes]

    def disturb(self, watch):
        self.bed.names.is_silent = True

    def heal(self):
        self.bed.names.is_silent = False


class MovingName(NodeList):
    """One name for five nodes. Each returns at a new address, as a pod does, and its old one is
    silent. All but the victim do so before the fault."""

    node_count, spare_count = 5, 5

    def __init__(self, bed):
        super().__init__(bed)
        self.publish()

    def hosts(self):
        return [HTTP_NAME]

    def publish(self):
        self.bed.names.addresses[HTTP_NAME] = [node.host for node in self.bed.nodes]

    def disturb(self, watch):
        for node in self.bed.others():
            node.stop(HANG_S)
            self.start_again(node)
            self.bed.cluster.wait_ready(deadline_s=HANG_S)
            watch(0)

    def start_again(self, node):
        self.bed.network.ways(self.bed.hosts[node], [self.last_hop], lost_per_mille=CUT)
        host = (self.bed.hosts[node] + self.node_count) % (2 * self.node_count)
        self.bed.network.ways(host, [self.last_hop])  # a node that moves again returns to its first
        self.bed.place(node, host)
        node.start()
        self.publish()


class Balancer(NodeList):
    """HAProxy in TCP mode with Debian's timeouts, and without health checks."""

    spare_count = 1
    algorithm = None

    def __init__(self, bed):
        super().__init__(bed)
        if not os.path.exists(HAPROXY):
            raise Skip("no haproxy in build/servers; `scripts/setup --all` unpacks it")
        self.last_hop = self.node_count
        bed.names.addresses[HTTP_NAME] = self.hosts()
        self.admin = f"{bed.folder}/haproxy.sock"
        with open(f"{bed.folder}/haproxy.cfg", "w", encoding="ascii") as file:
            print("global", " nbthread 1", " maxconn 2000",
                  f" stats socket {self.admin} level admin", self.section("tenure", API_PORT),
                  self.section("http", HTTP_PORT), sep="\n", file=file)
        process = subprocess.Popen([*bed.network.on(self.last_hop), HAPROXY, "-f", file.name])
        bed.callback(process.wait)
        bed.callback(process.kill)
        wait_until(lambda: self.order("show info"), "HAProxy answers", HANG_S)

    def section(self, name, port):
        return (f"listen {name}\n bind :{port}\n mode tcp\n balance {self.algorithm}\n"
                " timeout connect 5000\n timeout client 50000\n timeout server 50000\n" +
                "".join(f" server node{node.number} {node.host}:{port}\n"
                        for node in self.bed.nodes))

    def order(self, line):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as admin:
            admin.connect(self.admin)
            admin.sendall(f"{line}\n".encode())
            return admin.makefile().read()

    def hosts(self):
        return [self.bed.network.address(self.last_hop)]

    def http_hosts(self):
        return [HTTP_NAME]

    @contextlib.contextmanager
    def steering(self):
        def set_weights(weight):
            said = self.order(";".join(f"set weight {name}/node{node.number} {weight}"
                                       for name in ("tenure", "http")
                                       for node in self.bed.others()))
            check(said.isspace(), f"HAProxy says {said}")
        set_weights(0)
        yield
        set_weights(1)


class RoundRobin(Balancer):
    algorithm = "roundrobin"


class LeastConn(Balancer):
    algorithm = "leastconn"


class Source(Balancer):
    """Here the balancer chooses the victim, by the clients' address."""

    algorithm = "source"
    is_pinned = True

    def __init__(self, bed):
        super().__init__(bed)
        with (bed.network.inside(bed.clients_host),
              RemoteApi((*self.hosts(), API_PORT), bed.token_file, HANG_S) as api):
            chosen = api.hello["fields"]["node_id"]
        bed.victim = next(node for node in bed.nodes if node.status()["node_id"] == chosen)

    def steering(self):
        return contextlib.nullcontext()


class Manual(Balancer):
    """HAProxy with the settings that docs/remote.md shows."""

    def section(self, name, port):
        with open(f"{ROOT}/docs/remote.md", encoding="utf-8") as page:
            text = page.read().split("```haproxy\n")[1].split("```")[0]
        for node in self.bed.nodes:
            text = text.replace(f"node{node.number}:", f"{node.host}:")
        return text.replace("listen tenure", f"listen {name}").replace(f":{API_PORT}", f":{port}")


PATHS = {"socket": PlainSocket, "socket_token": Socket, "list": NodeList, "moving": MovingName,
         "silent": SilentNames, "roundrobin": RoundRobin, "leastconn": LeastConn, "source": Source,
         "manual": Manual}
