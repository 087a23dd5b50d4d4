"""The C client and the command line through `tenure://` URLs."""
import contextlib
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time

import pytest

from harness import Cluster, Skip, check, check_time, free_port, wait_until
from manual_pages import follow_tour
from node_reports import metric
from node_start import unshare
from proxy import Proxy
from remote_callers import PATIENT_MS, TTL_MS, Client, fault, tenure


@contextlib.contextmanager
def background(cluster, url, *arguments):
    with subprocess.Popen([cluster.program("tenure"), "--socket", url, *arguments], bufsize=0,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def line_of(process):
    check(select.select([process.stdout], [], [], 30)[0], f"{process.args[3:]} prints nothing")
    return process.stdout.readline().decode()


def owner_of(node, key):
    with node.api() as api:
        lease = api.result("owner", key=key, deadline_ms=PATIENT_MS)["leases"][0]
    return lease and lease["owner"]


@pytest.mark.time_bound
@pytest.mark.rounds(1, long=25)
@pytest.mark.timeout(180)
def case_remote_failover(rounds):
    """A renewal resumes at another node whatever happens to the client's, and no lease is lost."""
    slowest = {"kill": 0, "stop": 0, "freeze": 0, "cut": 0}
    with Cluster(3, with_api=True, with_proxies=True) as cluster, \
            Client(cluster, cluster.url()) as client:
        client.expect("GRANTED", "keep", "kept", TTL_MS, PATIENT_MS)
        token = client.expect("GRANTED", "take", "mine", 600_000, PATIENT_MS).split()[1]
        for kind in [*slowest] * rounds:
            node = client.node()
            with fault(cluster, node, kind):
                began = time.monotonic()
                client.expect(f"RENEWED {token}", "renew", "mine", 600_000, PATIENT_MS)
                slowest[kind] = max(slowest[kind], time.monotonic() - began)
                client.expect("GRANTED", "take", "next", TTL_MS, PATIENT_MS)
                check(client.ask("holds", "kept") == "1 0", f"{kind}: the keeper lost its lease")
        for kind, took in slowest.items():
            check_time(took < (1 if kind in ("kill", "stop") else 3), f"{kind}: {took:.2f} s")
    return ", ".join(f"{kind} {took:.2f} s" for kind, took in slowest.items())


@pytest.mark.silence
def case_remote_short_deadlines():
    """Calls that end before a probe could tell still leave a frozen or leaderless node."""
    with Cluster(3, with_api=True, with_proxies=True) as cluster, \
            Client(cluster, cluster.url()) as client:
        for kind in ("freeze", "cut"):
            with fault(cluster, client.node(), kind):
                wait_until(lambda: client.ask("take", "k", TTL_MS, 200).startswith("GRANTED"),
                           f"a grant after the {kind}")
    return "left a frozen node and one without a leader"


@pytest.mark.silence
@pytest.mark.timeout(180)
def case_remote_commands():
    """`hold` keeps its lease, `acquire` its place and `watch` its stream while their node is
    frozen for longer than the TTL."""
    with Cluster(3, with_api=True, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        leader, (node, other) = cluster.leader(), cluster.followers()
        # All commands start at one node, since the second address is not yet open.
        spare_port = free_port()
        url = (f"tenure://{node.api_address},127.0.0.1:{spare_port}"
               f"?token_file={cluster.token_file()}")
        watch = stack.enter_context(background(cluster, url, "watch", "--json"))
        wait_until(lambda: metric(node, "watching"), "the watch has begun")
        hold = stack.enter_context(background(cluster, url, "hold", "k", "--ttl", "8s", "--",
                                              "sh", "-c", "echo held; read line"))
        check(line_of(hold) == "held\n", "hold did not run its command")
        waiters = []
        for name, place in (("first", url), ("second", leader.socket_path)):
            waiters.append(stack.enter_context(background(
                cluster, place, "acquire", "k", "--owner", name, "--ttl", "60s", "--wait", "50s")))
            wait_until(lambda: metric(leader, "tickets") == len(waiters), f"{name} has a ticket")
        other.stop()
        other.api_port = spare_port
        cluster.restart(other)
        with fault(cluster, node, "freeze"):
            time.sleep(11)  # beyond the TTL of the lease and of the ticket
            check(hold.poll() is None, f"hold ended with {hold.returncode}")
            hold.stdin.write(b"\n")
            check(hold.wait(30) == 0, f"hold ended with {hold.returncode}")
            check(waiters[0].wait(30) == 0 and owner_of(leader, "k") == "first",
                  f"the key went to {owner_of(leader, 'k')}")
            seen = [json.loads(line_of(watch))]
            while seen[-1].get("owner") != "first" and seen[-1]["change"] != "list_again" \
                    or len(seen) == 1:
                seen.append(json.loads(line_of(watch)))
    return f"the watch saw {', '.join(change['change'] for change in seen)}"


@pytest.mark.silence
@pytest.mark.parametrize("recovers", [True, False])
def case_remote_watch_without_leader(recovers):
    """A watch that has heard of no leader once leaves its node only if that still has none."""
    with Cluster(3, with_api=True, with_proxies=True) as cluster, contextlib.ExitStack() as stack:
        node, other = cluster.followers()
        balancer = stack.enter_context(contextlib.closing(Proxy(node.api_port, lambda _: "client")))
        url = f"tenure://127.0.0.1:{balancer.port}?token_file={cluster.token_file()}"
        watch = stack.enter_context(background(cluster, url, "watch"))
        wait_until(lambda: metric(node, "watching"), "the watch has begun")
        balancer.target_port = other.api_port
        with fault(cluster, node, "cut"):
            if not recovers:
                wait_until(lambda: metric(other, "watching"), "the watch moves")
                return
            time.sleep(2.5)  # The watch probes every 2 s.
            watch.send_signal(signal.SIGSTOP)
        watch.send_signal(signal.SIGCONT)
        time.sleep(5)  # two more probes
        check(metric(node, "watching") == 1, "the watch has left a node that has a leader")


@pytest.mark.rounds(1, long=20)
def case_remote_late_take(rounds):
    """A take that a load balancer delivers after the failover does not take the key back."""
    with Cluster(1, with_api=True) as cluster:
        node = cluster.nodes[0]
        balancer = Proxy(node.api_port, lambda port: port)
        url = f"tenure://127.0.0.1:{balancer.port}?token_file={cluster.token_file()}"
        with contextlib.closing(balancer), Client(cluster, url) as client, node.api() as api:
            for number in range(rounds):
                key = f"k{number}"
                client.expect("GRANTED", "take", "other", TTL_MS, PATIENT_MS)
                delayed = list(balancer.pairs)
                balancer.cut_from(pair.port for pair in delayed)
                client.expect("UNKNOWN", "take", key, TTL_MS, PATIENT_MS)
                api.result("take", key=key, owner="peer", ttl_ms=600_000)
                balancer.heal()
                wait_until(lambda: not set(delayed) & set(balancer.pairs), "the take is delivered")
                check(owner_of(node, key) == "peer", f"the key went to {owner_of(node, key)}")
    return f"{rounds} late takes changed nothing"


def tickets(node):
    with node.api() as api:
        waiters = api.result("describe", key="k", deadline_ms=PATIENT_MS)["waiters"]
    return [waiter["ticket"] for waiter in waiters]


@pytest.mark.silence
@pytest.mark.timeout(180)
def case_remote_queue():
    """A waiter keeps its ticket whatever happens to its node, and leaves none when cancelled."""
    with Cluster(3, with_api=True, with_proxies=True) as cluster, \
            Client(cluster, cluster.url()) as client:
        with cluster.leader().api() as api:
            api.result("take", key="k", owner="peer", ttl_ms=600_000)
        node = client.node()
        for kind in (None, "kill", "stop", "freeze", "cut"):
            client.send("acquire", "k", TTL_MS, PATIENT_MS, 40_000)
            wait_until(lambda: tickets(node), "the waiter has a ticket")
            before = tickets(node)
            with fault(cluster, node, kind) if kind else contextlib.nullcontext([node]) as others:
                wait_until(lambda: any(metric(other, "waiting") for other in others), "it waits")
                check(tickets(others[0]) == before, f"{kind}: the waiter has lost its place")
                print(end=" ", file=client.process.stdin, flush=True)  # cancels the call
                check(client.answer().startswith("UN"), f"{kind}: the call was not cancelled")
                check(not tickets(others[0]), f"{kind}: the cancelled call has left its ticket")
            node = client.node()
    return "the same ticket after each fault, and none after a cancellation"


PYTHON_WAITER = """
import asyncio, sys, tenure.aio
kind, url = sys.argv[1:]
client = (tenure.aio if kind == "asyncio" else tenure).Client(url)
outcome = client.acquire("k", ttl_ms=60_000, wait_ms=50_000)
if kind == "asyncio":
    asyncio.run(outcome)
"""


@pytest.mark.parametrize("kind", ["c", "python", "asyncio"])
def case_remote_left_node(kind):
    """A waiter keeps its ticket if its silent node recovers before it reaches another."""
    def connections(age):
        return [pair for pair in list(relay.pairs) if pair.source == age]

    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        node, age = cluster.nodes[0], "old"
        with node.api() as api:
            api.result("take", key="k", owner="peer", ttl_ms=600_000)
        relay = stack.enter_context(contextlib.closing(Proxy(node.api_port, lambda _: age)))
        url = f"tenure://127.0.0.1:{relay.port}?token_file={cluster.token_file()}"
        if kind == "c":
            stack.enter_context(background(cluster, url, "acquire", "k", "--ttl", "60s",
                                           "--wait", "50s"))
        else:
            stack.callback(stack.enter_context(subprocess.Popen(
                [sys.executable, "-c", PYTHON_WAITER, kind, url],
                cwd=os.path.join(os.path.dirname(__file__), "../../../client/python"))).kill)
        before = wait_until(lambda: tickets(node), "the waiter has a ticket")
        age = "new"
        relay.cut_from(["old", "new"])
        wait_until(lambda: connections("new"), "the waiter searches for another node")
        relay.heal(but=["new"])
        time.sleep(0.3)  # for the node to see the end of the old connection, if that has ended
        relay.heal()
        wait_until(lambda: not (connections("old") and connections("new")), "the search ends")
        wait_until(lambda: metric(node, "waiting") and tickets(node), "it waits again")
        check(tickets(node) == before, "the waiter has lost its place")


def case_remote_silent_node():
    """While no node answers, a call stays on its connection, which also outlasts a timeout."""
    with Cluster(1, with_api=True) as cluster, contextlib.ExitStack() as stack:
        age = "old"
        relay = Proxy(cluster.nodes[0].api_port, lambda _: age)
        stack.callback(relay.close)
        url = f"tenure://127.0.0.1:{relay.port}?token_file={cluster.token_file()}"
        client = stack.enter_context(Client(cluster, url))
        client.expect("GRANTED", "take", "k", 600_000, PATIENT_MS)
        age = "new"  # no such connection ever reaches the node
        relay.cut_from(["old", "new"])
        client.send("take", "other", TTL_MS, PATIENT_MS)
        wait_until(lambda: any(pair.source == "new" for pair in list(relay.pairs)), "a search")
        relay.heal(but=["new"])
        check((answer := client.answer()).startswith("GRANTED"), answer)

        relay.cut_from(["old", "new"])
        client.expect("UNKNOWN", "renew", "k", 600_000, 500)
        client.expect("UNAVAILABLE", "take", "unsent", TTL_MS, 500)
        relay.heal(but=["new"])
        client.expect("GRANTED", "take", "last", TTL_MS, PATIENT_MS)


def case_remote_dead_backend():
    """A client that has seen no node fail dials more often once a balancer has given up on one.
    Like `leastconn`, this balancer prefers the dead node until that has enough connections."""
    def choose(_port):
        return "dead" if len(balancer.pairs) < 16 else "live"

    with Cluster(1, with_api=True) as cluster, \
            contextlib.closing(Proxy(cluster.nodes[0].api_port, choose)) as balancer:
        balancer.cut_from(["dead"])
        url = f"tenure://127.0.0.1:{balancer.port}?token_file={cluster.token_file()}"
        with Client(cluster, url) as client:
            client.send("take", "k", TTL_MS, 15_000)
            wait_until(lambda: len(balancer.pairs) > 1, "the client dials again")
            balancer.pairs[0].near.shutdown(socket.SHUT_RDWR)
            check((answer := client.answer()).startswith("GRANTED"), answer)


def check_frozen_backend(cluster, token_file):
    """A load balancer that hands the first connection to a frozen node gets a second one."""
    def source_of(port):
        ports.append(port)
        return port == ports[0]

    ports = []
    with contextlib.closing(Proxy(cluster.nodes[0].api_port, source_of)) as balancer:
        balancer.cut_from([True])
        url = f"tenure://127.0.0.1:{balancer.port}?token_file={token_file}"
        code, out = tenure(cluster, url, "count", "--deadline", "9s")
        check(code == 0, f"a frozen backend: exit {code}: {out}")


def refused(cluster, url, code, text, *arguments):
    # UNAVAILABLE comes at the deadline. Any other refusal needs an answer, which may be slow.
    deadline = "1s" if code == 3 else "10s"
    got, out = tenure(cluster, url, *(arguments or ("owner", "k")), "--deadline", deadline)
    check(got == code and text in out and "tenure_" not in out, f"{url}: exit {got}: {out}")


def check_errors(cluster, token_file, foreign_file):
    node = cluster.nodes[0]
    url = f"tenure://{node.api_address}?token_file="
    with open(token_file) as file:
        token, root = file.read().split("\n", 1)
    for name, text in (("wrong", f"tenure_{'0' * 64}\n{root}"), ("cut", f"{token}\n{root[:99]}"),
                       ("empty", ""), ("rootless", token), ("other", root)):
        with open(f"{cluster.folder}/{name}", "w") as file:
            file.write(text)
    codes = {name: tenure(cluster, place, "owner", "k", "--deadline", "100ms")[0] for name, place in
             (("invalid", "tenure://"), ("unavailable", f"{cluster.folder}/none"))}
    denied = tenure(cluster, url + token_file, "cluster", "invite")[0]
    refused(cluster, url + token_file, denied, "at its socket", "cluster", "invite")
    refused(cluster, f"{url}{cluster.folder}/wrong", denied, "the token is wrong")
    refused(cluster, f"{url}{cluster.folder}/rootless", denied, "token file lacks the root")
    refused(cluster, url + foreign_file, denied, "certificate is not trusted")
    for name, text in (("cut", "no whole certificate"), ("empty", "is empty"), ("", "regular file"),
                       ("other", "must begin with a token"), ("none", "No such file")):
        refused(cluster, f"{url}{cluster.folder}/{name}", codes["invalid"], text)
    refused(cluster, url + token, codes["invalid"], "must not contain a user or a token")
    refused(cluster, token, codes["invalid"], "must not contain a user or a token")
    refused(cluster, f"tenure://127.0.0.1:{free_port()}?token_file={token_file}",
            codes["unavailable"], "Connection refused")
    refused(cluster, node.api_address, codes["unavailable"], "tenure://HOST:PORT")
    # The port for peers. On Debian 13 the handshake gets as far as that port's certificate.
    got, out = tenure(cluster, f"tenure://{node.address}?token_file={token_file}", "owner", "k",
                      "--deadline", "1s")
    texts = {codes["unavailable"]: "run with --api", denied: "certificate is not trusted"}
    check(got in texts and texts[got] in out, f"the port for peers: exit {got}: {out}")


def check_saved_files(cluster, token_file):
    """The file works as Windows saves it, by a relative path, and for the command of `hold`."""
    with open(token_file) as file:
        text = file.read()
    folder = f"{cluster.folder}/a&b 100%"
    os.mkdir(folder)
    url = f"tenure://localhost:{cluster.nodes[0].api_port}?token_file=saved"
    for encoding in ("utf-8-sig", "utf-16"):
        with open(f"{folder}/saved", "w", encoding=encoding, newline="\r\n") as file:
            file.write("\n " + text)
        code, out = tenure(cluster, url, "hold", "k", "--ttl", "30s", "--", "sh", "-c",
                           f"cd / && {cluster.program('tenure')} owner k", cwd=folder)
        check(code == 0, f"{encoding}: exit {code}: {out}")


def check_replaced_token(cluster):
    """An open client takes up a new token when its old one is revoked."""
    node, old = cluster.nodes[0], cluster.token_file("rotating")
    url = f"tenure://{node.api_address}?token_file={os.path.basename(old)}"
    with Client(cluster, url, cluster.folder) as client, node.api() as api:
        check(client.ask("crowd", 20) == "0", "a take of a thread or a child failed")
        api.result("access_change", action="remove", principal="rotating")
        client.expect("DENIED", "take", "k", TTL_MS, PATIENT_MS)
        shutil.copy(cluster.token_file("rotating"), old)
        client.expect("GRANTED", "take", "k", TTL_MS, PATIENT_MS)
        os.remove(old)  # as in the middle of a replacement
        node.kill()
        cluster.restart(node)
        client.expect("RENEWED", "renew", "k", TTL_MS, PATIENT_MS)


def check_cancelled(cluster, token_file):
    """A cancelled claim returns its grant or leaves no lease. Returns how many were checked."""
    node, checked = cluster.nodes[0], 0
    with Client(cluster, cluster.url(token_file=token_file)) as client, node.api() as api:
        for number in range(5):
            key = f"cancelled{number}"
            client.expect("GRANTED", "take", "other", TTL_MS, PATIENT_MS)
            began = time.monotonic()
            answer = client.ask("cancel", key, TTL_MS, PATIENT_MS, 20_000)
            gave_up = time.monotonic() - began >= 1  # on closing the channel, on a busy machine
            check(gave_up or answer.startswith("GRANTED") == bool(owner_of(node, key)), answer)
            checked += not gave_up
        api.result("take", key="busy", owner="peer", ttl_ms=600_000)
        client.expect("GRANTED", "take", "other", TTL_MS, PATIENT_MS)
        client.expect("UN", "cancel", "busy", TTL_MS, PATIENT_MS, 20_000)
    return checked


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.time_bound
def case_remote_client():
    """Token files, errors, threads and forks, a large message, and a token on a unix socket."""
    with Cluster(1, with_api=True) as cluster:
        node, token_file = cluster.nodes[0], cluster.token_file()
        with Cluster(1) as foreign:
            foreign_file = shutil.copy(foreign.token_file(), f"{cluster.folder}/foreign")
        check_errors(cluster, token_file, foreign_file)
        check_saved_files(cluster, token_file)
        check_frozen_backend(cluster, token_file)
        keys = "".join(f"{number:0200}\n" for number in range(5000))
        code, out = tenure(cluster, cluster.url(token_file=token_file), "claim", "--stdin",
                           "--owner", "a", "--ttl", "1s", "--deadline", "30s", input=keys)
        check(code == 0 and out.count("GRANTED") == 5000, f"many keys: exit {code}: {out[:200]}")
        local = f"tenure://{node.socket_path}?token_file={cluster.token_file('reader', 'read')}"
        check(tenure(cluster, local, "count")[0] == 0, "a token on the socket cannot read")
        check("lacks the role take" in tenure(cluster, local, "take", "k", "--ttl", "1s")[1],
              "a token on the socket is not held to its role")
        check_replaced_token(cluster)
    return "all answers as documented"


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.time_bound
def case_remote_cancelled() -> str:
    with Cluster(1, with_api=True) as cluster:
        checked = check_cancelled(cluster, cluster.token_file())
    if not checked:
        check_time(False, "each cancellation took a second or more")
        raise Skip("no cancellation was checked, because each took a second or more")
    return f"{checked} cancellations checked"


SILENT_DNS = """
import socket, subprocess, sys
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 53))
sys.exit(subprocess.run(sys.argv[1:]).returncode)
"""


def case_remote_names():
    """Every address of a name is tried, and a silent name server does not hold a call up."""
    if os.geteuid() != 0 or not shutil.which("ip"):
        raise Skip("needs root and iproute2")
    with Cluster(1, with_api=True) as cluster:
        port, token_file = cluster.nodes[0].api_port, cluster.token_file()
        files = {"hosts": "".join(f"127.0.0.{last} all\n" for last in range(5, 0, -1)),
                 "resolv.conf": "nameserver 127.0.0.1\noptions timeout:30\n",
                 "host.conf": "multi on\n"}
        mounts = ""
        for name, text in files.items():
            with open(f"{cluster.folder}/{name}", "w") as file:
                file.write(text)
            if os.path.exists(f"/etc/{name}"):
                mounts += f"mount --bind {cluster.folder}/{name} /etc/{name} && "

        def count(host, deadline, namespaces, *prefix):
            return subprocess.run(
                [*unshare(namespaces), "sh", "-c", mounts + 'exec "$@"', "sh", *prefix,
                 cluster.program("tenure"), "count", "--deadline", deadline, "--socket",
                 f"tenure://{host}:{port}?token_file={token_file}"],
                capture_output=True, text=True, timeout=20, check=False)

        done = count("all", "10s", "-m")
        check(done.returncode == 0, f"a name with five addresses: {done.stderr}")
        done = count("slow.example", "1s", "-mn", sys.executable, "-c", SILENT_DNS)
        check("no answer from DNS" in done.stderr, f"a silent name server: {done.stderr}")
    return "both as documented"


@pytest.mark.quick
def case_manual_remote():
    return f"{follow_tour('docs/remote.md', 'build/remote')} commands"
