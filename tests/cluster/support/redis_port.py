"""For tests of the Redis port: clusters that have it, a real Redis beside them, and a client that
shows replies as they are on the wire."""
import contextlib
import fcntl
import os
import pathlib
import re
import shutil
import socket
import subprocess
import tempfile

from harness import Cluster, Skip, check, free_port, leave_out, wait_until

BUILD = pathlib.Path(__file__).resolve().parents[3] / "build"
REDIS_SERVER = str(BUILD / "servers/usr/bin/redis-server")
CURRENT_REDIS = "redis-server=8.8"  # of conda-forge


class Status(str):
    """A simple string, such as OK."""


class Error(str):
    """An error reply."""

    @property
    def code(self):
        return self.split()[0]


def is_error(reply, code):
    return isinstance(reply, Error) and reply.code == code


def encode(*words):
    """A command as clients send it."""
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)


class Wire:
    """One connection, to a port of loopback or to a unix socket."""

    def __init__(self, address, tls=None, timeout_s=10.0, host="127.0.0.1"):
        is_path = isinstance(address, str)
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.socket = socket.socket(socket.AF_UNIX if is_path else family)
        self.socket.settimeout(timeout_s)
        self.socket.connect(address if is_path else (host, address))
        if not is_path:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.file = self.socket.makefile("rb")
        self.last_bytes = b""  # of the last reply

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.file.close()
        self.socket.close()

    def ask(self, *words):
        self.socket.sendall(encode(*words))
        return self.reply()

    def reply(self):
        self.last_bytes = b""
        return self._value()

    def rest(self):
        """What still comes until the other end closes."""
        said = b""
        with contextlib.suppress(ConnectionResetError):
            while more := self.file.read1(1 << 20):
                said += more
        return said

    def _value(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError(f"closed after {line!r}")
        self.last_bytes += line
        kind, text = line[:1], line[1:-2].decode()
        if kind in b"+-":
            return Status(text) if kind == b"+" else Error(text)
        if kind == b"_" or text == "-1" and kind in b"$*":
            return None
        if kind in b"$=":
            data = self.file.read(int(text) + 2)
            self.last_bytes += data
            return data[:-2]
        if kind == b"%":
            return {self._value(): self._value() for _ in range(int(text))}
        if kind in b"#,":
            return text == "t" if kind == b"#" else float(text)
        return [self._value() for _ in range(int(text))] if kind in b"*~>" else int(text)


def redis_cluster(count=3, options=(), **keywords):
    """A Cluster whose nodes each have the port at `node.redis_port`, also after a restart."""
    cluster = Cluster(count, options, **keywords)
    for node in cluster.nodes:
        node.redis_port = free_port()
        node.options += ["--redis", f"127.0.0.1:{node.redis_port}"]
    return cluster


def await_port(port):
    """A node serves locks once every member has told it its version."""
    with Wire(port) as wire:
        wait_until(lambda: wire.ask("EXISTS", "nothing") == 0, "the Redis port serves")


def install(name, *steps):
    """Returns build/redis-clients/NAME. Each step is (files, command): the files are copied there,
    and the command runs there, unless both and all earlier steps are as they were last time."""
    target = BUILD / "redis-clients" / name
    target.mkdir(parents=True, exist_ok=True)
    with open(target / "installing", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        inputs = b""
        for number, (files, command) in enumerate(steps):
            inputs += b"".join([repr(command).encode(), *(file.read_bytes() for file in files)])
            stamp = target / f"step-{number}"
            if stamp.exists() and stamp.read_bytes() == inputs:
                continue
            stamp.unlink(missing_ok=True)
            for file in files:
                shutil.copy(file, target)
            done = subprocess.run(command, cwd=target, capture_output=True, text=True, check=False)
            check(done.returncode == 0, f"{command}: {done.stdout[-3000:]}{done.stderr[-3000:]}")
            stamp.write_bytes(inputs)
    return target


def version_of(server):
    said = subprocess.run([server, "--version"], capture_output=True, text=True, check=False).stdout
    return re.search(r"v=([\d.]+)|$", said)[1] or "0"


def current_server():
    """The program of a Redis or Valkey 8 or later if one can be had, and else Debian's."""
    for server in filter(None, map(shutil.which, ("redis-server", "valkey-server"))):
        if int(version_of(server).split(".")[0]) >= 8:
            return server
    if not shutil.which("micromamba"):
        leave_out("Redis 8", "there is no micromamba, which `scripts/setup --all` uses too")
        return REDIS_SERVER
    create = ["micromamba", "create", "--yes", "--prefix", "./prefix", "--override-channels",
              "--channel", "conda-forge", CURRENT_REDIS]
    return str(install("server", ([], create)) / "prefix/bin/redis-server")


@contextlib.contextmanager
def redis_server(*options, program=REDIS_SERVER):
    """The port of a real Redis that stores nothing."""
    if not os.access(program, os.X_OK):
        raise Skip("no redis-server in build/servers; `scripts/setup --all` unpacks it")
    port = free_port()

    def answers():
        with contextlib.suppress(OSError), Wire(port) as wire:
            return wire.ask("PING")
        return None

    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(
            [program, "--bind", "127.0.0.1", "--port", str(port), "--save", "",
             "--dir", folder, *options], stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(answers, "Redis answers")
            yield port
        finally:
            process.kill()
