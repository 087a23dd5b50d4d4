"""What can go wrong: each fault is a context manager that begins it, says what it did, and heals.

A fault gets the deployment, its victim and the dice. What is healed by hand in real life, such as a
machine that was without power, is started again here; what heals by itself, such as a killed
process under a restart policy, is left to itself.
"""
import contextlib
import fcntl
import os
import signal
import threading
import time

from containers import (FIFREEZE, FITHAW, FS_IOC_SHUTDOWN, SHUTDOWN_WITHOUT_FLUSH, run)
from api import ApiError
from harness import wait_until
from overload import heavy_tenant, hung_in_a_burst, throttled

HOUR_S = 3600
DISK_FREE_S_MAX = 60.0  # others on this machine may be in the way


def victims(deployment, node):
    """That node, or all of them."""
    return [node] if node else deployment.nodes


@contextlib.contextmanager
def handed_over(deployment, _node, _rng):
    """Leadership goes to another node, as before a planned stop."""
    with contextlib.suppress(ApiError), deployment.leader().api() as api:
        api.call("cluster_transfer")
    yield ""


@contextlib.contextmanager
def killed(deployment, node, _rng):
    """kill -9 of the daemon, of all at one time; healed when the engine has started it again."""
    before = {victim: victim.daemon_pid() for victim in victims(deployment, node)}
    for pid in filter(None, before.values()):
        os.kill(pid, signal.SIGKILL)
    yield ""
    for victim, pid in before.items():
        wait_until(lambda: victim.daemon_pid() not in (None, pid), f"{victim.name} runs again")


@contextlib.contextmanager
def stopped(_deployment, node, _rng):
    """Ended in order, as for an upgrade."""
    run("docker", "stop", node.name)
    try:
        yield ""
    finally:
        run("docker", "start", node.name)


@contextlib.contextmanager
def paused(_deployment, node, _rng):
    """The process stands still, its sockets stay open."""
    pid = node.send_signal(signal.SIGSTOP)
    try:
        yield ""
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def filtered(node, *rules):
    """Packets that match a rule are lost; the node keeps its network when it is started again."""
    for rule in rules:
        node.in_network("iptables", "-A", *rule.split(), "-j", "DROP")
    try:
        yield
    finally:
        node.in_network("iptables", "-F")


def others(deployment, node):
    return [other for other in deployment.nodes if other is not node]


@contextlib.contextmanager
def cut(deployment, node, _rng):
    """Nothing comes in and nothing gets out."""
    peers = others(deployment, node)
    with filtered(node, *[f"INPUT -s {peer.address}" for peer in peers],
                  *[f"OUTPUT -d {peer.address}" for peer in peers]):
        yield ""


@contextlib.contextmanager
def cut_one_way(deployment, node, rng):
    """It hears the others but can't speak to them, or the other way round."""
    chain, side = rng.choice((("INPUT", "-s"), ("OUTPUT", "-d")))
    with filtered(node, *[f"{chain} {side} {peer.address}" for peer in others(deployment, node)]):
        yield "hears nothing" if chain == "INPUT" else "is not heard"


@contextlib.contextmanager
def cut_from_one(deployment, node, rng):
    """Two nodes don't reach each other; the third reaches both."""
    peer = rng.choice(others(deployment, node))
    with filtered(node, f"INPUT -s {peer.address}", f"OUTPUT -d {peer.address}"):
        yield f"from {peer.name}"


@contextlib.contextmanager
def lossy(_deployment, node, rng):
    """Some packets are lost, both ways."""
    share = rng.choice((0.02, 0.1, 0.3))
    chance = f"-m statistic --mode random --probability {share}"
    with filtered(node, f"INPUT -i eth0 {chance}", f"OUTPUT -o eth0 {chance}"):
        yield f"{share:.0%} of the packets"


@contextlib.contextmanager
def slow_network(_deployment, node, rng):
    """What it sends waits in a queue before a thin line."""
    rate = rng.choice(("64kbit", "256kbit"))
    shape = f"tbf rate {rate} burst 3kb latency 400ms"
    node.in_network("tc", "qdisc", "add", "dev", "eth0", "root", *shape.split())
    try:
        yield rate
    finally:
        # A node that was started again has a new interface without it.
        with contextlib.suppress(Exception):
            node.in_network("tc", "qdisc", "del", "dev", "eth0", "root")


@contextlib.contextmanager
def slow_processor(_deployment, node, rng):
    """It gets a small share of one core."""
    share = rng.choice(("0.02", "0.1"))
    run("docker", "update", "--cpus", share, node.name)
    try:
        yield f"{share} cores"
    finally:
        run("docker", "update", "--cpus", str(os.cpu_count()), node.name)


@contextlib.contextmanager
def clock_jumps(_deployment, node, rng):
    """Its wall clock is wrong, and right again later."""
    seconds = rng.choice((365 * 24 * HOUR_S, HOUR_S, -HOUR_S, -24 * HOUR_S))
    node.shift_clock(seconds)
    try:
        yield f"by {seconds} s"
    finally:
        node.shift_clock(0)


class Filler(threading.Thread):
    """Takes all room of a file system, and whatever becomes free later."""

    def __init__(self, folder):
        super().__init__(daemon=True)
        self.path = os.path.join(folder, "ballast")
        self.size = 0
        self.ends = threading.Event()

    def run(self):
        with open(self.path, "wb") as file:
            while not self.ends.wait(0.005):
                block = 1 << 28
                while block >= 4096:
                    try:
                        os.posix_fallocate(file.fileno(), self.size, block)
                        self.size += block
                    except OSError:
                        block //= 2

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ends.set()
        self.join()
        os.unlink(self.path)
        folder = os.open(os.path.dirname(self.path), os.O_RDONLY)
        os.fsync(folder)  # else a power cut that follows brings the file back
        os.close(folder)


def write_much(node):
    """32 MB of log at most: the room that libraft had prepared is used."""
    keys = [{"key": f"ballast-{number}", "meta": bytes(1000)} for number in range(4000)]
    for _ in range(8):
        with contextlib.suppress(ApiError), node.api(2.0) as api:
            api.many("claim", keys, ns="ballast", owner="nemesis", ttl_ms=100, deadline_ms=500)


@contextlib.contextmanager
def full_disk(_deployment, node, _rng):
    """Somebody else fills it up, and takes what the node frees by snapshots and its reserve."""
    with node.disk.mounted() as path, Filler(path) as filler:
        write_much(node)
        yield f"{filler.size >> 20} MiB of it"


@contextlib.contextmanager
def slow_disk(_deployment, node, rng):
    """What is written has to wait, for moments, again and again."""
    wait_ms = rng.choice((20, 100, 400))
    over = threading.Event()
    with node.disk.mounted() as path:
        folder = os.open(path, os.O_RDONLY)

        def brake():
            while not over.wait(wait_ms / 4000):
                fcntl.ioctl(folder, FIFREEZE, 0)
                over.wait(wait_ms / 1000)
                fcntl.ioctl(folder, FITHAW, 0)
        thread = threading.Thread(target=brake)
        thread.start()
        try:
            yield f"{wait_ms} ms a write"
        finally:
            over.set()
            thread.join()
            os.close(folder)


@contextlib.contextmanager
def paused_disk(deployment, node, rng):
    """No write returns for several seconds, and now and then for a minute: on one disk, or on two
    or all."""
    nodes = [node] if node else rng.sample(deployment.nodes, rng.choice((2, 3)))
    with contextlib.ExitStack() as thaw:
        for victim in nodes:
            victim.disk.control(FIFREEZE)
            thaw.callback(victim.disk.control, FITHAW)
        more_s = 60 if rng.random() < 0.03 else 2
        yield f"{len(nodes)} of {len(deployment.nodes)}"
        time.sleep(more_s)


@contextlib.contextmanager
def failing_disk(_deployment, node, _rng):
    """The file system turns read-only; somebody looks after it and starts the node again."""
    node.disk.break_down()
    try:
        yield ""
    finally:
        power_off(node)
        node.disk.repair()
        run("docker", "start", node.name)


def power_off(node):
    """Ends the container, and with it the use of its disk."""
    run("docker", "kill", node.name)
    wait_until(lambda: not node.disk.is_in_use(), f"nobody has mounted the disk of {node.name}",
               DISK_FREE_S_MAX)


@contextlib.contextmanager
def without_power(deployment, node, _rng):
    """What was not synced is lost; the node stands still first, as it would not see that."""
    nodes = victims(deployment, node)
    for victim in nodes:
        victim.send_signal(signal.SIGSTOP)
    for victim in nodes:
        victim.disk.control(FS_IOC_SHUTDOWN, SHUTDOWN_WITHOUT_FLUSH)
        power_off(victim)
    try:
        yield ""
    finally:
        for victim in nodes:
            run("docker", "start", victim.name)


@contextlib.contextmanager
def moved(deployment, node, _rng):
    """Down, and up again somewhere else, with its data (hazard M13); also all of them."""
    nodes = victims(deployment, node)
    run("docker", "stop", *[victim.name for victim in nodes])
    try:
        yield ""
    finally:
        deployment.move(nodes)


@contextlib.contextmanager
def replaced(deployment, node, _rng):
    """A voter is lost with its disk; an empty machine joins in its place and votes."""
    lost_id = wait_until(node.status, f"{node.name} answers")["node_id"]
    power_off(node)
    try:
        yield ""
    finally:
        node.disk.empty()
        run("docker", "start", node.name)
        wait_until(lambda: is_out(deployment, lost_id), f"{lost_id} is no member any more")
        wait_until(lambda: votes(node), f"{node.name} is a voter")


def is_out(deployment, node_id):
    """True once its successor has had it removed."""
    with contextlib.suppress(ApiError), deployment.leader().api() as api:
        return all(member["id"] != node_id or member["role"] == "none" for member in api.members())
    return False


def votes(node):
    status = node.status()
    return status and status["role"] == "voter" and status["voters"] == 3


@contextlib.contextmanager
def keys_rotated(deployment, _node, _rng):
    """Gossip gets another key (hazard U5)."""
    before = wait_until(deployment.leader().status, "a leader answers")["trust_version"]
    with contextlib.suppress(ApiError), deployment.leader().api(30.0) as api:
        api.result("cluster_rotate_keys", deadline_ms=20000)
    yield ""
    for node in deployment.nodes:
        wait_until(lambda node=node: (node.status() or {}).get("trust_version", 0) > before,
                   f"{node.name} has the new key")


ON_ONE = (killed, stopped, paused, cut, cut_one_way, cut_from_one, lossy, slow_network,
          slow_processor, clock_jumps, full_disk, slow_disk, paused_disk, failing_disk,
          without_power, moved, replaced, throttled, heavy_tenant)
ON_ALL = (killed, without_power, paused_disk, handed_over, moved, keys_rotated, throttled,
          hung_in_a_burst)
# Whoever this happens to is out, so the other two go on without it.
OUT = (killed, stopped, paused, cut, cut_one_way, paused_disk, failing_disk, without_power, moved,
       replaced)
# Healed by the others, which have to be a majority.
ALONE = (replaced,)
