"""What the callers that give up run on: three voters on loopback, the drivers of one path, and the
faults. The victim is the node of the callers that have only one.

A driver listens on the Unix socket $CALLERS_SOCKET. Each connection is one caller, which executes
lines of the form `VERB KEY TTL_MS DEADLINE_MS CANCEL_US` in order. A 0 means none. VERB is:

    claim, renew, renew_all, release, owner   Makes that call, with KEY as the owner's name too.
    keep, unkeep                              Claims or releases through a keeper.
    lock, unlock                              Releases the last lock. `lock` then acquires another.
    holds                                     Asks the keeper or lock whether it holds KEY.

The caller answers `yes` or `no` for whether it holds KEY; after a release, either will do. If the
call got no reply, the caller answers `unknown`, `cancelled` or `failed`.
"""
import contextlib
import math
import os
import random
import shutil
import sys
import time

from access_bed import spread
from clients import HERE, Process, go_program
from ephemeral_nodes import Sidecar, invite
from go_toolchain import Unusable
from harness import check, free_port, leave_out
from holders_bed import HANG_S, tree_under_test
from proxy import Proxy
from redis_port import await_port, redis_cluster

PYTHON_DRIVER = (sys.executable, f"{HERE}/caller_driver.py")
# The verbs of a caller. The first acquires, and the second releases.
PLAIN = ("claim", "release", "renew", "renew_all", "owner")
KEEPER = ("keep", "unkeep")
LOCK = ("lock", "unlock")
FAULT_S = (1.6, 2.2)  # longer than a cancellation waits, and shorter than a failover takes


class StallingProxy(Proxy):
    """Holds back the bytes and the hang-up of chosen connections, while new ones pass."""

    stalled = frozenset()

    def stall(self, pairs):
        self.stalled = frozenset(pairs)
        self._wake()

    def _is_cut(self, pair):
        return pair in self.stalled


class CallersBed(contextlib.ExitStack):
    client_prefix = ()
    late_until_s = 0  # until when a call that a long fault has held back may arrive

    def start(self, path, has_faults):
        self.source, self.build = tree_under_test()
        self.has_faults, self.relays, self.drivers = has_faults, [], {}
        self.callers = []  # of each: its driver's name and its verbs
        self.c_driver = f"{os.environ['TENURE_BUILD']}/caller_driver"
        self.cluster = self.enter_context(
            redis_cluster(3, ready=False, with_api=True, build=self.build))
        self.folder, self.voters = self.cluster.folder, list(self.cluster.nodes)
        for node in self.voters:
            node.http_port = free_port()
            node.options += ["--http", f"127.0.0.1:{node.http_port}"]
            node.proxy = StallingProxy(node.port, self.cluster.source_of) if has_faults else None
        self.rivals_node, _, self.victim = self.voters
        if path == "embedded":
            self.victim.program = self.c_driver
            self.victim.environment = {**os.environ, **self.environment("c")}
        self.cluster.start()
        self.token_file = self.cluster.token_file()
        spread(self.voters, self.cluster.leader().status()["access_version"])
        getattr(self, f"open_{path}")()

    # --- the drivers

    def socket_of(self, name):
        return f"{self.folder}/{name}.sock"

    def environment(self, name):
        return {"CALLERS_SOCKET": self.socket_of(name), "LD_LIBRARY_PATH": self.build,
                "PYTHONPATH": f"{self.source}/client/python", "PYTHONDONTWRITEBYTECODE": "",
                "PYTHONPYCACHEPREFIX": f"{os.environ['TENURE_BUILD']}/holders/pycache"}

    def add(self, name, callers, *command):
        self.drivers[name] = Process(self, name, map(str, command), self.environment(name))
        self.callers += [(name, verbs) for verbs in callers]

    def add_python(self, name, callers, *arguments):
        self.add(name, callers, *PYTHON_DRIVER, name, *arguments)

    def add_libraries(self, address, c_count=64, go_count=3, keeper_count=8):
        self.add("c", [PLAIN] * c_count + [KEEPER] * 8, self.c_driver, address)
        self.add_python("asyncio", [PLAIN] * 8 + [LOCK] * 6, address)
        # On the loop of those callers, a keeper's calls would be cancelled before they are sent.
        self.add("keepers", [KEEPER] * keeper_count, *PYTHON_DRIVER, "asyncio", address)
        self.add_python("blocking", [PLAIN, KEEPER, LOCK] * 2, address)
        try:
            self.add("go", [KEEPER] * go_count + [LOCK] * 3,
                     go_program(f"{HERE}/go_driver", "./callers", "callers"), address)
        except Unusable as reason:
            leave_out("the Go client", reason)

    def check_processes(self):
        for name, driver in self.drivers.items():
            check(driver.popen.poll() is None, f"{name} has ended: {driver.errors()}")
        for node in self.cluster.nodes:
            check(node.process.poll() is None, f"node {node.number} has ended")

    # --- the paths

    def relayed(self, port):
        """A port that leads to this one, and whose connections `delay_clients` delays."""
        if not self.has_faults:
            return port
        self.relays.append(StallingProxy(port, lambda _: None))
        self.callback(self.relays[-1].close)
        return self.relays[-1].port

    def open_socket(self):
        self.add_libraries(self.victim.socket_path)
        self.add_python("cli", [PLAIN[:3]], f"{self.build}/tenure", self.victim.socket_path)

    def open_embedded(self):
        self.callers += [("c", verbs) for verbs in [PLAIN] * 64 + [KEEPER] * 16]

    def open_sidecar(self):
        self.victim = Sidecar(self.cluster, invite(self.cluster, self.voters[0]))
        self.victim.api_port = None
        if self.has_faults:
            self.victim.proxy = StallingProxy(self.victim.port, self.cluster.source_of)
        self.victim.join()
        self.open_socket()

    def open_network(self):
        hosts = ",".join(f"127.0.0.1:{self.relayed(node.api_port)}" for node in self.voters)
        # Here a cancelled call of C mostly still gets its reply, so Go abandons calls faster.
        self.add_libraries(f"tenure://{hosts}?token_file={self.token_file}",
                           c_count=8, go_count=48, keeper_count=48)

    def open_http(self):
        ports = [self.relayed(node.http_port) for node in self.voters]
        self.add_python("http", [PLAIN] * 48, self.token_file, self.victim.http_port)
        self.add_python("indexed", [PLAIN[:4]] * 24, self.token_file, *ports)
        if shutil.which("node"):
            self.add("node", [LOCK] * 4, "node", f"{HERE}/caller_driver.mjs",
                     f"{self.source}/client/node/tenure.mjs", self.token_file,
                     *(f"http://127.0.0.1:{port}" for port in ports))
        else:
            leave_out("Node.js", "`scripts/setup --node` installs it")

    def open_redis(self):
        for node in self.voters:
            await_port(node.redis_port)
        self.add_python("redis", [(*PLAIN[:3], "owner")] * 80, self.victim.redis_port)
        self.add_python("sentinel", [PLAIN[:3]] * 24, *(node.redis_port for node in self.voters))

    # --- the faults: each begins at its call, and leaves its end to the exit stack `ends`

    def delay_links(self, node, ends):
        for other in self.cluster.nodes:
            other.proxy.stall(pair for pair in list(other.proxy.pairs)
                              if other is node or pair.source == node.number)
            ends.callback(other.proxy.stall, ())

    def delay_clients(self, _, ends):
        """Half of the connections stall, and then the others. So a late write arrives while its
        client, which has moved on, gets no news of it."""
        for relay in self.relays:
            relay.stall(pair for pair in list(relay.pairs) if random.random() < 0.5)
            ends.callback(relay.stall, ())
        ends.callback(time.sleep, FAULT_S[1])
        for relay in self.relays:
            ends.callback(lambda relay=relay: relay.stall(set(relay.pairs) - relay.stalled))

    def restart(self, node, _):
        self.check_processes()
        node.kill()
        node.start()

    def pause(self, node, ends):
        node.pause()
        ends.callback(node.resume)

    def episodes(self):
        """The sets of faults that happen together, in a drawn order."""
        episodes = [[self.pause], [self.delay_links], [self.delay_links, self.restart]]
        episodes += [[self.delay_clients]] * 2 if self.relays else []
        return random.sample(episodes, len(episodes))

    def disturb(self, faults):
        """The victim suffers the faults together. Then drawn nodes pause briefly."""
        self.late_until_s = math.inf
        with contextlib.ExitStack() as ends:
            for fault in faults:
                fault(self.victim, ends)
                time.sleep(random.uniform(0, 0.1))
            time.sleep(random.uniform(*FAULT_S))
        self.late_until_s = time.monotonic() + 0.3
        self.cluster.wait_ready(deadline_s=HANG_S)
        for _ in range(4):
            time.sleep(random.uniform(0, 0.4))
            with contextlib.ExitStack() as ends:
                self.pause(random.choice(self.cluster.nodes), ends)
                time.sleep(0.005 * 100 ** random.random())
