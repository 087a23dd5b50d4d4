"""`doctor` names a lasting condition that a node logs, and raises no alarm in a sound cluster."""
import contextlib
import os
import pathlib
import resource
import shutil
import socket
import ssl

import pytest

from access_bed import WRONG_TOKEN, Token, change, open_cluster, with_token
from certificates import make_certificate
from ephemeral_nodes import Sidecar, invite
from forming import configure, make_secret, take, voters, wait_formed
from harness import Cluster, check, free_port, wait_until
from hosts import Names, Network
from http_pages import get
from node_reports import findings, lines_of, metric, wait_for_problems
from renewal_load import Keeper
from rolling_restarts import restart_in_turn

PORT = 7420


def await_finding(cluster, node, name, *words):
    """Waits for a finding with these words in its description or its advice, and returns it."""
    def found():
        one = findings(cluster, node).get(name) if node.status() else None
        return one if one and all(word in one["what"] + one["advice"] for word in words) else None
    return wait_until(found, f"node {node.number} has the finding {name} with {words}", pause_s=0.1)


def await_no_finding(cluster, node, name):
    wait_until(lambda: name not in findings(cluster, node), f"{name} ends", pause_s=0.1)


def alerts(node):
    """The warnings for which TenureWarning would fire. A busy machine causes `starved`."""
    with node.api() as api:
        fields = api.result("metrics")["fields"]
    return {name.removeprefix("tenure_warning_") for name, value in fields.items()
            if name.startswith("tenure_warning_") and value} - {"starved"}


def expect_note(cluster, node, name, *words):
    """The note stands, and is neither a problem nor an alert."""
    check(not await_finding(cluster, node, name, *words)["problem"], f"{name} is a problem")
    check(name not in alerts(node) and name not in node.status()["warnings"], f"{name} warns")


def expect_warning_until_repair(cluster, node, name, words, repair):
    """The warning is true: the node's start would fail for as long as it stands."""
    def start_check():
        return os.spawnv(os.P_WAIT, node.command(None)[0], [*node.command(None), "--check-config"])
    wait_for_problems(cluster, node, (name, "next start would fail", *words))
    check(alerts(node) == {name} and start_check() == 2, f"{alerts(node)}, {start_check()}")
    repair()
    wait_for_problems(cluster, node)
    check(not alerts(node) and start_check() == 0, f"repaired: {alerts(node)}, {start_check()}")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("port", ["api", "http", "redis"])
def case_certificate_beside_old_key(port):
    with Cluster(1, ["--voters=1"], ready=False) as cluster:
        [node] = cluster.nodes
        certificate, key = make_certificate(cluster, "used", "-nodes", "-days", "90")
        new_certificate, new_key = make_certificate(cluster, "renewed", "-nodes", "-days", "90")
        address = ("127.0.0.1", free_port())
        node.options += [f"--{port}={address[0]}:{address[1]}", f"--{port}-tls-cert={certificate}",
                         f"--{port}-tls-key={key}"]
        cluster.start()
        wait_for_problems(cluster, node)
        shutil.copy(new_certificate, certificate)
        check("certificate_retained" in findings(cluster, node), "it waits for a client")

        def has_logged():
            with socket.create_connection(address) as client:
                client.sendall(b"\x16")  # the first byte of TLS
            return "must hold the certificate's key" in node.tail()
        wait_until(has_logged, "the port tries the new files", pause_s=0.1)
        expect_warning_until_repair(cluster, node, "certificate_retained", [key],
                                    lambda: shutil.copy(new_key, key))


@pytest.mark.quick
def case_certificate_after_failed_open():
    """The node has no descriptor left when it first tries the renewed files."""
    with Cluster(1, ["--voters=1"], ready=False) as cluster:
        [node] = cluster.nodes
        used = make_certificate(cluster, "used", "-nodes", "-days", "90")
        renewed = make_certificate(cluster, "renewed", "-nodes", "-days", "90")
        address = ("127.0.0.1", free_port())
        node.options += [f"--http={address[0]}:{address[1]}", f"--http-tls-cert={used[0]}",
                         f"--http-tls-key={used[1]}"]
        cluster.start()
        pid, nofile = node.process.pid, resource.RLIMIT_NOFILE
        limits = resource.prlimit(pid, nofile)
        with socket.create_connection(address) as client:
            get(address, "/livez")  # so the node has accepted the client
            resource.prlimit(pid, nofile, (0, limits[1]))
            for source, target in zip(renewed, used):
                shutil.copy(source, target)
            client.sendall(b"\x16")  # the first byte of TLS
            wait_until(lambda: "http_certificate_retained" in node.tail(), "the load fails")
            resource.prlimit(pid, nofile, limits)
        wanted = pathlib.Path(renewed[0]).read_text()
        wait_until(lambda: ssl.get_server_certificate(address) == wanted, "it is renewed", 10,
                   pause_s=0.1)
        check(f"{used[0]}: Too many open files" in node.tail(), f"no cause: {node.tail()}")
        wait_for_problems(cluster, node)


@pytest.mark.parametrize("option", ["http-password", "redis-password", "bootstrap-secret"])
def case_secret_file_emptied(option):
    with Cluster(1, ["--voters=1"], ready=False) as cluster:
        [node] = cluster.nodes
        path = pathlib.Path(make_secret(cluster))
        secret = path.read_text()
        if option == "bootstrap-secret":
            configure(node, [node], str(path))
            node.start()
        else:
            port = option.split("-")[0]
            node.options += [f"--{port}=127.0.0.1:{free_port()}", f"--{option}-file={path}"]
            cluster.start()
        wait_for_problems(cluster, node)
        path.write_text("")
        expect_warning_until_repair(cluster, node, "secret_retained", [str(path)],
                                    lambda: path.write_text(secret))


def case_removed_pipe_is_no_warning():
    with Cluster(1, ready=False) as cluster:
        [node] = cluster.nodes
        secret = pathlib.Path(make_secret(cluster)).read_text()
        path = pathlib.Path(cluster.folder, "pipe")
        os.mkfifo(path)
        configure(node, [node], str(path))
        node.start()
        with path.open("w") as pipe:  # the path is gone before the node has read to the end
            pipe.write(secret)
            path.unlink()
        wait_until(lambda: lines_of(node, "secret_retained"), "the node misses the file")
        wait_for_problems(cluster, node)


def case_join_file_is_named():
    with Cluster(2, ["--voters=1"], ready=False) as cluster:
        first, second = cluster.nodes
        path = pathlib.Path(cluster.folder, "token")
        cluster.found()
        second.options.append(f"--join-file={path}")
        second.start()
        await_finding(cluster, second, "join_file_awaited", str(path), "missing")
        path.write_text("garbage")
        await_finding(cluster, second, "join_file_awaited", "begins with tenure-join-")
        path.write_text(cluster.entrance(first))
        await_no_finding(cluster, second, "join_file_awaited")


@pytest.mark.parametrize("name", ["member", "seniority"])
def case_unwritten_file_is_retried(name):
    with Cluster(2, ["--voters=1"], ready=False) as cluster:
        first, second = cluster.nodes
        obstacle = pathlib.Path(second.data, f"{name}.tmp")
        cluster.found()
        second.start()
        wait_until(second.status, "the second node answers")
        check(second.stop() == 0, "it stops")
        obstacle.mkdir()
        second.start(join=cluster.entrance(first))
        await_finding(cluster, second, "file_unwritten", f"/{name} can't be written")
        obstacle.rmdir()
        await_no_finding(cluster, second, "file_unwritten")
        check(os.path.exists(os.path.join(second.data, name)), "the file is missing")


@contextlib.contextmanager
def named_hosts(count=3):
    """Nodes that advertise a name, each with an /etc/hosts of its own."""
    with Network(3) as network, Cluster(count, network=network, ready=False) as cluster:
        for node in cluster.nodes:
            node.name, node.port = f"node{node.number}", PORT
            node.names = Names(os.path.join(node.folder, "hosts"))
            node.prefix += node.names.prefix
        for node in cluster.nodes:
            set_own_name(node, node.host)
        yield cluster


def set_own_name(node, address):
    """With None, the node's own name does not resolve."""
    others = {one.name: one.host for one in node.cluster.nodes if one is not node}
    node.names.set({**others, **({node.name: address} if address else {})})


@pytest.mark.parametrize("has_run, address", [(False, "127.0.1.1"), (True, "127.0.1.1"),
                                              (True, None)])
def case_unusable_name_at_bootstrap(has_run, address):
    """The nodes wait, and do not fall back on the address that they had with the defaults."""
    with named_hosts() as cluster:
        secret = make_secret(cluster)
        for node in cluster.nodes if has_run else ():
            node.command = lambda join, node=node: [
                *node.prefix, cluster.program("tenured"), "--data", node.data, "--socket",
                node.socket_path]
            node.start()
            wait_until(lambda node=node: "peers" in os.listdir(node.data), "it saves its address")
            check(node.stop() == 0, "it stops")
            del node.command
        for node in cluster.nodes:
            node.advertised = f"{node.name}:{PORT}"
        for node in cluster.nodes:
            configure(node, cluster.nodes, secret)
            set_own_name(node, address)
            node.start()
        for node in cluster.nodes:
            await_finding(cluster, node, "name_unresolved", "talks to no other",
                          *((address, "line in /etc/hosts") if address else ()))
            said = cluster.cli(node, "doctor")[1]
            check("recover" not in said, f"doctor advises a recovery: {said}")
        for node in cluster.nodes:
            set_own_name(node, node.host)
        wait_formed(cluster.nodes)
        for node in cluster.nodes:
            await_no_finding(cluster, node, "name_unresolved")


@pytest.mark.parametrize("address", ["127.0.1.1", None])
def case_voter_keeps_its_address(address):
    """Debian's line in /etc/hosts, and a name server that fails, each at a voter's restart."""
    with named_hosts() as cluster:
        cluster.start()
        voter = cluster.followers()[0]
        check(voter.stop() == 0, "it stops")
        set_own_name(voter, address)
        cluster.restart(voter)
        take(voter, "box")
        expect_note(cluster, voter, "name_unresolved", voter.name, "keeps its last address")
        for node in cluster.nodes:
            wait_for_problems(cluster, node)
            check(not alerts(node), f"node {node.number}: {alerts(node)}")
        set_own_name(voter, voter.host)
        await_no_finding(cluster, voter, "name_unresolved")


@pytest.mark.parametrize("options, note, word", [
    (["--advertise=ndoe1:7420"], "name_unresolved", "ndoe1"),
    (["--api=10.77.9.9:7422"], "address_not_up", "--api 10.77.9.9:7422"),
    (["--listen=127.0.0.1:7420", "--advertise=10.77.0.1:7420"], "listens_on_loopback", "--listen"),
], ids=["advertise", "api", "listen"])
def case_address_mistake_is_named(options, note, word):
    """`init`, `invite` and `doctor` name the mistake, and exit as they do without it."""
    with named_hosts(1) as cluster:
        [node] = cluster.nodes
        command = [*node.prefix, cluster.program("tenured"), "--data", node.data, "--socket",
                   node.socket_path, "--voters=1", *options]
        node.command = lambda join: command
        node.start()
        await_finding(cluster, node, note, word)
        for action in ("init", "invite"):
            code, _, err = cluster.cli(node, "cluster", action)
            check(word in err, f"{action} does not name it: exit {code}: {err}")
        expect_note(cluster, node, note, word)
        wait_for_problems(cluster, node)


@pytest.mark.timeout(180)
def case_voter_on_loopback():
    """The other nodes name the link that fails, and the voter names its option."""
    with Network(3) as network, Cluster(3, network=network) as cluster:
        voter = cluster.followers()[0]
        check(voter.stop() == 0, "it stops")
        command = voter.command(None)
        command[command.index("--listen") + 1] = f"127.0.0.1:{voter.port}"
        voter.command = lambda join: command
        voter.start()
        await_finding(cluster, voter, "listens_on_loopback", voter.address)
        found = await_finding(cluster, cluster.leader(), "one_way", f":{voter.port}", "--listen")
        check("not reachable from it" in found["what"] and "voter" not in found["what"], f"{found}")


@pytest.mark.timeout(180)
def case_node_without_a_name():
    with Cluster(1, ["--voters=1"]) as cluster:
        sidecar = Sidecar(cluster, invite(cluster, cluster.leader()))
        sidecar.advertised = f"127.0.0.1:{free_port()}"
        del sidecar.options[1:3]  # --name
        sidecar.join()
        wait_for_problems(cluster, sidecar, ("one_way", "This node advertises"))


@pytest.mark.quick
def case_bad_clients_are_notes():
    with open_cluster(1, ["--voters=1"]) as cluster:
        cluster.start()
        [node] = cluster.nodes
        wait_for_problems(cluster, node)
        revoked, limited = Token(node, "gone"), Token(node, "reader")
        change(node, "revoke_token", value=revoked.id)
        check(cluster.cli(node, "access", "mode", "enforce")[0] == 0, "the rules are not enforced")
        for secret in (WRONG_TOKEN, revoked.secret):
            with node.api() as api:
                check(api.call("hello", **{"!token": secret}).error, "a bad token logs in")
        expect_note(cluster, node, "login_failed", "token", "tenure access token")
        with with_token(node, limited) as api:
            check(api.call("take", key="k", owner="o", ttl_ms=1000, ns="payroll").error, "allowed")
        expect_note(cluster, node, "access_denied", "take")
        check("payroll" not in str(node.status()), "the status tells every client a namespace")
        with socket.create_connection((node.host, node.port)) as peers_port:
            peers_port.sendall(b"GET /readyz HTTP/1.1\r\nHost: tenure\r\n\r\n")
            expect_note(cluster, node, "wrong_protocol", node.api_address)
        wait_for_problems(cluster, node)
        check(not alerts(node), f"bad clients fire {alerts(node)}")


def case_notes_need_no_log():
    """A node that logs only errors still has its notes."""
    with Cluster(1, ["--voters=1", "--log-level=error"]) as cluster:
        [node] = cluster.nodes
        with node.api() as api:
            check(api.call("hello", **{"!token": WRONG_TOKEN}).error, "a bad token logs in")
        expect_note(cluster, node, "login_failed")
        check(not lines_of(node, "login_failed"), "the level is not in force")


@pytest.mark.timeout(240)
def case_rolling_restart_leaves_no_finding():
    with voters() as cluster:
        for node in cluster.nodes:
            node.start()
        wait_formed(cluster.nodes)
        keeper = Keeper(cluster, cluster.nodes[0], ttl_ms=10_000)
        keeper.claim()
        keeper.start()
        try:
            for node in cluster.nodes:
                restart_in_turn([node])
                for other in cluster.nodes:
                    said = {name for name in other.status() if name.startswith("note_")}
                    check(not said | alerts(other), f"node {other.number}: {said | alerts(other)}")
        finally:
            keeper.end()
        for node in cluster.nodes:
            wait_for_problems(cluster, node)
        check(metric(cluster.leader(), "leases_own") == len(keeper.keys), "leases were lost")
