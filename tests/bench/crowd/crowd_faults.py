"""The faults of a crowd, and the counts of its dials, both from outside the client.

A fault is a block. What it yields is the length of the outage in seconds; after the block, the
servers are in reach again, or one is gone for good.
"""
import contextlib
import os
import shutil
import signal
import subprocess

from harness import Skip
from hosts import CUT


def iptables(site, host, rule):
    if not shutil.which("iptables"):
        raise Skip("needs iptables; `scripts/setup --all` installs it")
    return subprocess.check_output([*site.network.on(host), "iptables", "--wait", *rule.split()],
                                   text=True)


def tcp_counter(pid, name):
    """A counter of the host on which that process runs."""
    with open(f"/proc/{pid}/net/snmp", encoding="ascii") as file:
        names, values = (line.split() for line in file if line.startswith("Tcp:"))
    return int(values[names.index(name)])


class Counts:
    """Of the crowd's host. A dial is a call of connect(), and a handshake one that a server
    accepts."""

    def __init__(self, site, pid):
        self.site, self.pid = site, pid
        iptables(site, site.clients_host, "-A INPUT -p tcp --tcp-flags SYN,ACK SYN,ACK")

    def dials(self):
        return tcp_counter(self.pid, "ActiveOpens")

    def handshakes(self):
        return int(iptables(self.site, self.site.clients_host, "-nvxL INPUT 1").split()[0])


def crowded_host(site):
    """The server with the most connections from the crowd."""
    def count(host):
        return len(subprocess.check_output(
            [*site.network.on(host), "ss", "-Htn", "dst", site.network.address(site.clients_host)]))
    return max(site.server_hosts, key=count)


@contextlib.contextmanager
def calm(_site):
    yield 0


@contextlib.contextmanager
def killed(site):
    host = crowded_host(site)
    site.kill(host)
    site.leave_alone(host)
    yield 0


@contextlib.contextmanager
def frozen(site):
    host = crowded_host(site)
    os.kill(site.pid(host), signal.SIGSTOP)
    site.callback(os.kill, site.pid(host), signal.SIGCONT)
    site.leave_alone(host)
    yield 0


@contextlib.contextmanager
def restart(site):
    for host in site.server_hosts:
        site.kill(host)
    yield 2
    for host in site.server_hosts:
        site.start_again(host)


@contextlib.contextmanager
def drops(site):
    site.network.ways(site.clients_host, site.server_hosts, lost_per_mille=CUT)
    yield 8
    site.network.ways(site.clients_host, site.server_hosts)


@contextlib.contextmanager
def resets(site):
    rule = (f"INPUT -p tcp -s {site.network.address(site.clients_host)}"
            " -j REJECT --reject-with tcp-reset")
    for host in site.server_hosts:
        iptables(site, host, f"-A {rule}")
    yield 20
    for host in site.server_hosts:
        iptables(site, host, f"-D {rule}")


FAULTS = {fault.__name__: fault for fault in (calm, killed, frozen, restart, drops, resets)}
