"""A network of its own for each test: hosts that can be cut off, slowed down and made to lose, and
names for them.

`Network(count)` starts virtual_hosts (see virtual_hosts.c); `on(host)` is the beginning of a
command that runs on that host. It needs root, and skips the case where it can't be had.
"""
import contextlib
import ctypes
import os
import re
import shutil
import subprocess

from harness import Skip, check
from node_start import unshare

CUT = 1000  # of a thousand packets
TCP, UDP = 6, 17  # as IP counts them


def with_file(there, path):
    """Begins a command that has this file in the place of the machine's, and becomes it."""
    return [*unshare("--mount"), "sh", "-c", f'mount --bind "$0" {there} && exec "$@"', path]


class Network:
    """Hosts 0, 1, ... on one wire. Ways are directed; a cut of both is what a black hole does."""

    def __init__(self, count):
        if os.geteuid() != 0 or not os.path.exists("/dev/net/tun"):
            raise Skip("needs root and /dev/net/tun, to make a network")
        self.count = count
        self.process = subprocess.Popen(
            [os.path.join(os.environ["TENURE_BUILD"], "virtual_hosts"), str(count)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.spaces = [self._answer() for _ in range(count)]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        code = self.close()
        check(kind or code == 0, f"the network ended with {code}")

    def _answer(self):
        line = self.process.stdout.readline().strip()
        if not line:
            self.close()
            raise Skip("no network of its own can be made on this machine")
        return line

    @staticmethod
    def address(host):
        return f"10.77.0.{host + 1}"

    def on(self, host):
        """The process that this begins becomes the command itself, with its id."""
        return ["nsenter", f"--net={self.spaces[host]}", "--"]

    @contextlib.contextmanager
    def inside(self, host):
        """Sockets that this thread opens in the block belong to that host."""
        def enter(space):
            check(ctypes.CDLL(None).setns(space.fileno(), 0) == 0, f"cannot enter {space.name}")

        with open("/proc/thread-self/ns/net", "rb") as home, open(self.spaces[host], "rb") as there:
            enter(there)
            try:
                yield
            finally:
                enter(home)

    def way(self, from_host, to_host, delay_ms=0, lost_per_mille=0, protocol=0):
        """How packets fare from one host to another; without more words: as on a good network.

        With a protocol no others get lost.
        """
        self.process.stdin.write(f"{from_host} {to_host} {delay_ms} {lost_per_mille} {protocol}\n")
        self.process.stdin.flush()
        self._answer()

    def ways(self, host, others, **faults):
        """The same in both directions between a host and each of the others."""
        for other in others:
            self.way(host, other, **faults)
            self.way(other, host, **faults)

    def limit_rate(self, from_host, to_hosts, rate):
        """Limits what one host sends to these, in all, to a rate such as "4mbit". Once per host."""
        if not shutil.which("tc"):
            raise Skip("needs tc")
        on = self.on(from_host)
        addresses = [self.address(host) for host in to_hosts if host != from_host]
        route = subprocess.run([*on, "ip", "route", "get", addresses[0]], capture_output=True,
                               text=True, check=True).stdout.split()
        device = route[route.index("dev") + 1]
        for words in (f"qdisc add dev {device} root handle 1: htb",
                      f"class add dev {device} parent 1: classid 1:1 htb rate {rate}",
                      *(f"filter add dev {device} parent 1: u32 match ip dst {address} flowid 1:1"
                        for address in addresses)):
            done = subprocess.run([*on, "tc", *words.split()], capture_output=True, check=False)
            if re.search(rb"qdisc (kind is unknown|not found)|classifier not found", done.stderr):
                raise Skip("this kernel can't limit the rate of a link")
            check(done.returncode == 0, f"tc {words}: {done.stderr}")

    def heal(self):
        for host in range(self.count):
            self.ways(host, range(host))

    def close(self):
        """Ends the wire and returns its exit code."""
        self.process.stdin.close()
        self.process.stdout.close()
        return self.process.wait()


class Names:
    """What host names stand for, to the commands that `prefix` begins, and to nobody else."""

    def __init__(self, path):
        self.path = path
        self.prefix = with_file("/etc/hosts", path)
        self.set({})

    def set(self, addresses):
        """From now on; it stays the same file, which those who run have before their eyes."""
        with open(self.path, "w", encoding="ascii") as file:
            file.writelines(f"{address} {name}\n" for name, address in addresses.items())
