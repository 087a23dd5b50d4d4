"""Every user can reach loopback, so no port there is more open than the socket."""
import contextlib
import re
import subprocess
import urllib.parse

import pytest

from access_bed import basic
from browser import open_browser
from harness import Cluster, check
from http_pages import HTTP, address_of, expect_page, get
from redis_port import Wire, is_error


@pytest.mark.quick
@pytest.mark.parametrize("mode, status", [(None, 403), ("0660", 403), ("0666", 200)])
def case_loopback_without_a_password(mode, status):
    options = [*HTTP, "--reserve", "1MiB", *(["--socket-mode", mode] if mode else [])]
    with Cluster(1, options, ready=False) as cluster:
        node = cluster.nodes[0]
        node.opens_ports = False
        done = subprocess.run([*node.command(None), "--redis", "127.0.0.1:0", "--check-config"],
                              capture_output=True, text=True, timeout=60, check=False)
        is_refused = done.returncode == 2 and "--redis-password-file" in done.stderr
        check(is_refused if status == 403 else done.returncode == 0, f"the Redis port: {done}")
        cluster.found()
        expect_page(node, "/api/leases", status, "--http-password-file" if status == 403 else "")
        check(get(address_of(node), "/metrics")[0] == 200, "the metrics need a password")


@contextlib.contextmanager
def dev_cluster():
    """The URLs of the dashboard and the Redis port, as `cluster dev` prints them."""
    with Cluster(1, ready=False) as cluster:
        dev = [cluster.program("tenure"), "cluster", "dev", "--dir", f"{cluster.folder}/dev"]
        try:
            said = subprocess.run([*dev, "1", "--redis"], capture_output=True, text=True,
                                  timeout=90, check=True).stderr
            yield map(urllib.parse.urlsplit, re.findall(r"\w+://\S+", said))
        finally:
            subprocess.run([*dev, "--stop"], capture_output=True, timeout=60, check=True)


@pytest.mark.quick
def case_dev_cluster_has_a_password():
    with dev_cluster() as (page, locks), Wire(locks.port) as wire:
        for headers, status in ({}, 401), (basic(page.username, page.password), 200):
            reply = get((page.hostname, page.port), "/api/leases", headers)
            check(reply[0] == status, f"with {headers}: {reply}")
        check(is_error(wire.ask("DEL", "lock"), "NOAUTH"), "anybody may delete a lock")
        check(wire.ask("AUTH", locks.username, locks.password) == "OK", "the login")


def case_dev_dashboard_opens_with_one_click():
    with open_browser() as browser, dev_cluster() as (page, _):
        browser.open(page.geturl())
        browser.wait_for("#live", "Live")
