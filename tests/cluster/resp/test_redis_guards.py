"""The Redis port as a network port: its options, password, TLS and bounds."""
import contextlib
import os
import pty
import select
import shutil
import socket
import ssl
import subprocess
import time

import pytest

from certificates import make_certificate
from harness import Skip, check, free_port, wait_until
from redis_options import metric, tls_option, write
from redis_port import Wire, encode, is_error, redis_cluster

PASSWORD = "sésame 4711"


def password_option(cluster):
    """As Notepad saves it."""
    return ["--redis-password-file",
            write(cluster, "password", f"{PASSWORD}\r\n".encode("utf-8-sig"))]


def log_of(node):
    with open(node.log_path, encoding="utf-8", errors="replace") as log:
        return log.read()


def refused_options(cluster, taken_port):
    """(options, a part of the refusal)."""
    here, anywhere = (["--redis", f"{host}:{free_port()}"] for host in ("127.0.0.1", "0.0.0.0"))
    password, good = password_option(cluster), make_certificate(cluster, "good")
    other = make_certificate(cluster, "other")
    locked = make_certificate(cluster, "locked", "-passout", "pass:word")
    return [
        (["--redis", "6379"], "IPv4:PORT"),
        (["--redis", "redis://localhost:6379"], "IPv4:PORT"),
        (["--redis", cluster.nodes[0].socket_path], "paths of their own"),
        (["--redis", good[0]], "not a socket"),
        (["--redis", f"127.0.0.1:{taken_port}"], "in use"),
        (anywhere, "--redis-password-file"),
        (anywhere + ["--redis-plaintext"], "--redis-password-file"),
        (anywhere + tls_option(*good), "--redis-password-file"),
        (anywhere + password, "--redis-plaintext"),
        (here + ["--redis-password-file", write(cluster, "empty", b"\n")], "redis_password_file"),
        (here + tls_option(*good)[:2], "needs both"),
        (here + tls_option(*good) + ["--redis-plaintext"], "choose one"),
        (here + tls_option(good[0] + "x", good[1]), "No such file"),
        (here + tls_option(good[1], good[1]), "must hold a certificate"),
        (here + tls_option(good[0], other[1]), "the certificate's key"),
        (here + tls_option(*locked), "without a passphrase"),
        *((here + ["--redis-announce", address], "--redis-announce must")
          for address in ("locks.example", "0.0.0.0:6379", "locks.example:0")),
        *((here + ["--redis-master-names", names], "--redis-master-names must")
          for names in ("a,,b", "a, b", "n" * 129)),
        (here + ["--redis-scripts", "abc=release"], "SHA1=ROW"),
        (here + ["--redis-scripts", f"{'a' * 40}=unlock"], "one of release, "),
    ]


def check_deleted_socket(node, path):
    os.unlink(path)
    wait_until(lambda: "event=socket_restored" in log_of(node), "the socket is made anew")
    check(os.stat(path).st_mode & 0o777 == 0o660, "the new socket's mode")
    with Wire(path) as wire:
        check(wire.ask("GET", "k") == b"v", "GET at the new socket")


def case_redis_options(rounds):
    """A start and --check-config refuse the same, before anything is written. Unix sockets."""
    for _ in range(rounds):
        with (redis_cluster(1, ready=False) as cluster,
              socket.create_server(("127.0.0.1", 0)) as taken):
            node = cluster.nodes[0]
            refusals = refused_options(cluster, taken.getsockname()[1])
            for node.options, part in refusals:
                for mode in ([], ["--check-config"]):
                    done = subprocess.run(node.command(None) + mode, capture_output=True,
                                          text=True, timeout=20, check=False)
                    check(done.returncode == 2 and part in done.stderr
                          and not os.listdir(node.data), f"{node.options} {mode}: {done}")
            path = os.path.join(node.folder, "redis.sock")
            node.options = ["--redis", path, "--socket-mode", "0660"]
            cluster.start()
            done = subprocess.run(node.command(None) + ["--check-config"], capture_output=True,
                                  check=False)
            check(done.returncode == 0, f"beside the running node: {done}")
            check(os.stat(path).st_mode & 0o777 == 0o660, "the socket's mode")
            node.kill()
            cluster.restart(node)
            with Wire(path) as wire:
                check(wire.ask("SET", "k", "v", "NX", "EX", 60) == "OK", "SET NX")
                check_deleted_socket(node, path)
                check(wire.ask("GET", "k") == b"v", "a connection from before")
            check(node.stop() == 0 and not os.path.exists(path), "the socket stays")
            node.options = []
            cluster.restart(node)
            check("redis_address" not in node.status(), "the port is on by default")
    return f"{len(refusals)} refusals"


def check_password(port):
    with Wire(port) as wire:
        for command in (["GET", "k"], ["PING"], ["HELLO", 3], ["INFO"], ["NOPE"]):
            check(is_error(wire.ask(*command), "NOAUTH"), f"{command} without the password")
        for command in (["AUTH", PASSWORD[:-1]], ["AUTH", PASSWORD + "1"], ["AUTH", ""],
                        ["AUTH", "root", PASSWORD], ["HELLO", 3, "AUTH", "default", "x"]):
            check(is_error(wire.ask(*command), "WRONGPASS"), f"{command}")
        check(is_error(wire.ask("GET", "k"), "NOAUTH"), "a wrong password lets in")
        check(wire.ask("HELLO", 3, "AUTH", "default", PASSWORD)[b"proto"] == 3, "HELLO with AUTH")
        check(wire.ask("SET", "k", "hush-hush", "NX", "EX", 60) == "OK", "SET NX")
    with Wire(port) as wire:
        wire.socket.sendall(encode("AUTH", "guess") * 100)
        check(wire.rest().count(b"-WRONGPASS") == 16, "guesses on one connection")


def logged_in(port, tls=None):
    wire = Wire(port, tls)
    check(wire.ask("AUTH", PASSWORD) == "OK", "AUTH")
    return wire


def check_bad_bytes(port):
    smuggled = b"SET smuggled v NX EX 60\r\n"
    for sent, said in [
            (b"POST / HTTP/1.1\r\nHost: x\r\n\r\n", b""), (b"GET / HTTP/1.1\r\n\r\n", b""),
            (b"*1\r\n$65537\r\n", b"64 KiB"), (b"*2000000\r\n", b"1024 arguments"),
            (b"*1\r\n:1\r\n", b"bulk strings"), (b"GET 'hush-hush'\r\n", b"quotes")]:
        with logged_in(port) as wire:
            wire.socket.sendall(sent + smuggled)
            rest = wire.rest()
            check(said in rest and rest.startswith(b"-INVALID") if said else rest == b"",
                  f"{sent}: {rest}")
    with logged_in(port) as wire:
        check(wire.ask("GET", "smuggled") is None, "a command behind bad bytes ran")
        check(wire.ask("PING", "x" * 65000) == b"x" * 65000, "a long command")
    with Wire(port, timeout_s=5.0) as wire:
        wire.socket.sendall(encode("PING", "x" * 65000)[:20000])
        check(wire.rest() == b"", "a long command without the password")


def flood(wire):
    """Sends without reading until the node takes no more; returns the commands sent whole."""
    command = encode("PING", "x" * 4000)
    wire.socket.settimeout(0.5)
    count = 0
    with contextlib.suppress(TimeoutError):
        while count < 20000:
            wire.socket.sendall(command)
            count += 1
    wire.socket.settimeout(10.0)
    check(count < 20000, "the node took 80 MB from a client that does not read")
    return count


def check_connection_limit(node):
    """Strangers make room, those with the password do not."""
    wait_until(lambda: metric(node, "connections") == 0, "no connections")
    limit = int(log_of(node).split("connections_max=")[1].split()[0])
    strangers = [Wire(node.redis_port) for _ in range(limit)]
    members = [logged_in(node.redis_port) for _ in range(limit)]
    check(all(wire.rest() == b"" for wire in strangers), "strangers stay")
    with Wire(node.redis_port) as wire:
        check(wire.reply() == "ERR max number of clients reached", "a connection beyond the limit")
    check(all(wire.ask("PING") == "PONG" for wire in members), "a member was closed")
    check(metric(node, "connections_refused_total") == 1, "the local API, or the count")
    for wire in strangers + members:
        wire.close()
    return limit


@pytest.mark.rounds(1, long=3)
def case_redis_guards(rounds):
    """The password, bad bytes, and whoever is silent, slow or too many."""
    for _ in range(rounds):
        with redis_cluster(1, ["--log-level", "debug"], ready=False) as cluster:
            node = cluster.nodes[0]
            port = node.redis_port
            node.options += password_option(cluster)
            node.prefix = ["prlimit", "--nofile=256:256"]
            cluster.start()
            limit = check_connection_limit(node)
            wait_until(lambda: metric(node, "connections") == 0, "no connections")
            with (Wire(port) as silent, logged_in(port) as halting, logged_in(port) as idle,
                  logged_in(port) as deaf, logged_in(port) as late):
                halting.socket.sendall(b"*2\r\n$3\r\nGET")
                flood(deaf)
                count = flood(late)
                check(all(late.reply() == b"x" * 4000 for _ in range(count)), "a late reader")
                late.close()
                check_password(port)
                check_bad_bytes(port)
                wait_until(lambda: metric(node, "connections") == 1, "three are closed", 15.0, 0.1)
                check(silent.rest() == halting.rest() == b"", "they were told something")
                check(idle.ask("GET", "k") == b"hush-hush", "an idle connection")
            check(metric(node, "auth_failures_total") == 21, "failures are counted")
            check(node.stop() == 0, "exit code")
            check(not any(secret in log_of(node) for secret in ("hush", PASSWORD[2:], "guess")),
                  "a secret in the log")
    return f"{limit} connections of 256 descriptors"


def check_interactive(arguments):
    """redis-cli on a terminal asks for more before its prompt."""
    master, slave = pty.openpty()
    environment = {**os.environ, "REDISCLI_HISTFILE": os.devnull, "TERM": "dumb"}
    with subprocess.Popen(arguments, stdin=slave, stdout=slave, stderr=slave,
                          env=environment) as process:
        try:
            os.write(master, b"GET cli\nQUIT\n")
            check(process.wait(10) == 0, "redis-cli on a terminal")
        finally:
            process.kill()
    said = os.read(master, 65536) if select.select([master], [], [], 0)[0] else b""
    os.close(master)
    os.close(slave)
    check(b'> "typed"' in said and b"INVALID" not in said, f"redis-cli said {said}")


def check_redis_cli(port, certificate):
    arguments = ["redis-cli", "--tls", "--cacert", certificate, "-h", "127.0.0.1", "-p", str(port),
                 "--no-auth-warning", "-a", PASSWORD]
    for words, wanted in [("SET cli typed NX EX 60", "OK"), ("-3 GET cli", "typed"),
                          ("--scan --pattern c*", "cli")]:
        done = subprocess.run(arguments + words.split(), capture_output=True, text=True,
                              timeout=20, check=False)
        check(done.stdout == wanted + "\n" and not done.stderr, f"{words}: {done}")
    check_interactive(arguments)


def check_renewal(cluster, node, files, trusting):
    """Half a renewal keeps the old certificate; the whole one serves new connections."""
    renewed = make_certificate(cluster, "renewed")

    def connects(context):
        with contextlib.suppress(ssl.SSLError), logged_in(node.redis_port, context):
            return True
        return False
    with logged_in(node.redis_port, trusting) as old:
        shutil.copy(renewed[0], files[0])
        wait_until(lambda: connects(trusting) and "redis_certificate_kept" in log_of(node),
                   "the old certificate is kept", pause_s=0.2)
        os.replace(renewed[1], files[1])
        wait_until(lambda: connects(ssl.create_default_context(cafile=renewed[0])),
                   "the new certificate", pause_s=0.2)
        check(old.ask("GET", "cli") == b"typed", "a connection from before")
        check(old.ask("QUIT") == "OK" and old.rest() == b"", "QUIT")


def check_many_handshakes(node, trusting):
    """Handshakes that arrive at once let a command pass that came behind them. epoll reports
    sockets in the order in which they were answered, however late it is asked."""
    count = 200
    with contextlib.ExitStack() as stack:
        member = stack.enter_context(logged_in(node.redis_port, trusting))
        accepted = metric(node, "connections_accepted_total") + count
        strangers = [stack.enter_context(trusting.wrap_socket(
            socket.create_connection(("127.0.0.1", node.redis_port)), server_hostname="localhost",
            do_handshake_on_connect=False)) for _ in range(count)]
        wait_until(lambda: metric(node, "connections_accepted_total") == accepted, "all accepted")
        node.pause()
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
        for stranger in strangers:
            stranger.setblocking(False)
            with contextlib.suppress(ssl.SSLWantReadError):
                stranger.do_handshake()
        member.socket.sendall(encode("PING"))
        epoll = stack.enter_context(select.epoll())
        for each in [*strangers, member.socket]:
            epoll.register(each, select.EPOLLIN | select.EPOLLONESHOT)
        node.resume()
        answered = []
        while len(answered) <= count:
            events = epoll.poll(10.0)
            check(events, f"only {len(answered)} were answered")
            answered += [fd for fd, _ in events]
        place = answered.index(member.socket.fileno())
        check(place < count // 2, f"PING waited for {place} of {count} handshakes")
        for stranger in strangers:
            stranger.settimeout(10.0)
            stranger.do_handshake()
            stranger.sendall(encode("AUTH", PASSWORD))
        check(all(stranger.recv(99) == b"+OK\r\n" for stranger in strangers), "AUTH after waiting")


@pytest.mark.silence
@pytest.mark.rounds(1, long=5)
def case_redis_tls(rounds):
    """TLS 1.2 and 1.3, redis-cli, and a renewed certificate."""
    if not shutil.which("redis-cli"):
        raise Skip("no redis-cli; `scripts/setup` installs it")
    for _ in range(rounds):
        with redis_cluster(1, ready=False) as cluster:
            node = cluster.nodes[0]
            files = make_certificate(cluster, "first")
            node.options += password_option(cluster) + tls_option(*files)
            cluster.start()
            trusting = ssl.create_default_context(cafile=files[0])
            for trusting.maximum_version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
                with logged_in(node.redis_port, trusting) as wire:
                    count = flood(wire)
                    check(all(wire.reply() == b"x" * 4000 for _ in range(count)), "a late reader")
            with Wire(node.redis_port) as wire:
                check("rediss://" in wire.ask("AUTH", PASSWORD), "plaintext is not told why")
            with Wire(node.redis_port) as wire:
                wire.socket.sendall(b"GET / HTTP/1.1\r\n\r\n")
                check(b"HTTP" not in wire.rest(), "HTTP")
            check_many_handshakes(node, trusting)
            check_redis_cli(node.redis_port, files[0])
            began_s = time.monotonic()
            check_renewal(cluster, node, files, trusting)
            check(node.stop() == 0, "exit code")
    return f"renewed in two steps within {time.monotonic() - began_s:.1f} s"
