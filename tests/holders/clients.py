"""The clients of the table, and how each is told to hold, check and end."""
import contextlib
import fcntl
import importlib.util
import os
import select
import shutil
import subprocess
import sys

from holders_bed import HANG_S, HTTP_NAME, HTTP_PORT
from go_toolchain import Unusable, find_go
from harness import check, leave_out

HERE = os.path.dirname(os.path.abspath(__file__))
KINDS = ("lock", "fair", "semaphore", "quota", "election", "keeper")
C_KINDS = (*KINDS[:4], "keeper")
RUN_ID = os.environ.get("PYTEST_XDIST_TESTRUNUID") or os.urandom(8).hex()
WORK = ["sh", "-c", 'echo started "$TENURE_TOKEN" $$; exec sleep 600']


class Process:
    """A process on the clients' host. Its errors go to a file in the bed's directory."""

    def __init__(self, bed, name, command, environment):
        self.name, self.unread = name, b""
        self.log_path = f"{bed.folder}/{name}.log"
        with open(self.log_path, "wb") as log:
            self.popen = subprocess.Popen(
                [*bed.client_prefix, *command], env={**os.environ, **environment}, bufsize=0,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        bed.callback(self.close)

    def close(self):
        """SIGTERM comes first, because the work of lock.sh would outlive a SIGKILL."""
        self.popen.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.popen.wait(1)
        self.popen.kill()
        self.popen.wait()

    def lines(self, wait_s=0):
        """The words of each new line."""
        if select.select([self.popen.stdout], [], [], wait_s)[0]:
            data = self.popen.stdout.read(1 << 16)
            check(data or not wait_s, f"{self.name} has ended: {self.errors()}")
            self.unread += data
        else:
            check(not wait_s, f"{self.name} hangs")
        *lines, self.unread = self.unread.split(b"\n")
        return [line.decode().split() for line in lines]

    def worker_pid(self):
        """The process that does the work: under uWSGI the master's child, else this one."""
        pid = self.popen.pid
        with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as children:
            return int((children.read().split() or [pid])[0])

    def errors(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as log:
            return log.read()[-600:].strip()


class Driver:
    """A library, through a process that speaks the protocol of README.md."""

    is_example = False

    def __init__(self, name, kinds, process):
        self.name, self.kinds, self.process, self.holds = name, kinds, process, {}

    def order(self, *words):
        self.process.popen.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    def start(self, hold):
        self.holds[hold.id] = hold
        self.order("hold", hold.id, hold.kind, hold.key, hold.limit, hold.wait_ms)

    def end(self, hold):
        self.order("end", hold.id)

    def believed(self):
        """Brings its holds up to date, and returns those that it believes in."""
        self.order("check")
        believed = None
        while believed is None:
            for word, *rest in self.process.lines(HANG_S):
                if word == "holds":
                    believed = [self.holds[name] for name in rest]
                else:
                    self.holds[rest[0]].hear(word, " ".join(rest[1:]))
        return believed


class Program:
    """A program that runs once for each hold, and believes in it while its work runs. The work says
    `started TOKEN PID`, or else `started TOKEN` and later `stopped`."""

    def __init__(self, name, kinds, launch, is_example=False):
        self.name, self.kinds, self.launch, self.is_example = name, kinds, launch, is_example
        self.processes, self.works = {}, {}

    def start(self, hold):
        self.processes[hold] = self.launch(hold)

    def end(self, hold):
        self.processes[hold].popen.terminate()

    def believed(self):
        for hold, process in list(self.processes.items()):
            code = process.popen.poll()
            for word, *rest in process.lines():
                if word == "started" and not hold.token:
                    hold.hear("in", rest[0])
                    self.works[hold] = rest[1] if rest[1:] else process.popen.pid
                elif word == "stopped":
                    self.works.pop(hold, None)
            if hold in self.works and not is_running(self.works[hold]):
                del self.works[hold]
            if hold.token and hold not in self.works:
                hold.hear("lost", process.errors())
            if code is not None:
                hold.hear("out" if hold.token else "failed", f"exit {code}: {process.errors()}")
            if hold.state == "done":
                del self.processes[hold]
        return list(self.works)


def is_running(pid):
    with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:
        return stat.read().rsplit(b")", 1)[1].split()[0] not in b"ZX"
    return False


def command_line(bed, address, ttl_s=10):
    def launch(hold):
        words = {
            "lock": ["hold", hold.key],
            "fair": ["hold", hold.key, "--fair"],
            "semaphore": ["hold", hold.key, "--limit", str(hold.limit)],
            "quota": ["hold", hold.id, "--permit", f"{hold.key}=1",
                      "--permit", f"all={hold.limit}"],
            "election": ["elect", hold.key, "--meta", hold.id],
        }[hold.kind]
        return Process(bed, hold.id, [f"{bed.build}/tenure", *words, "--ttl", f"{ttl_s}s",
                                      "--wait", f"{hold.wait_ms}ms", "--socket", address,
                                      "--", *WORK], {})
    return Program("cli", KINDS[:5], launch)


def libraries(bed, address, is_quick):
    """A quick cell leaves out the Python holders whose packages only `--all` installs."""
    def driver(name, kinds, *command, **environment):
        return Driver(name, kinds, Process(bed, name, [*command, address], environment))

    yield command_line(bed, address)
    yield driver("c", C_KINDS, f"{os.environ['TENURE_BUILD']}/holder_driver",
                 LD_LIBRARY_PATH=bed.build)
    for name, command in python_commands(bed, is_quick):
        yield driver(name, KINDS, *command, **python_environment(bed))
    try:  # Its locks are always fair, and it has no keeper.
        yield driver("go", KINDS[1:5], go_program(f"{HERE}/go_driver", ".", "driver"))
    except Unusable as reason:
        leave_out("the Go client", reason)


def embedded(bed):
    """Restarts the victim inside the C driver."""
    node = bed.victim
    node.stop(HANG_S)
    node.program = f"{os.environ['TENURE_BUILD']}/embedded_holder_driver"
    process = Process(bed, "embedded", node.command(join=None), {"LD_LIBRARY_PATH": bed.build})
    node.process = process.popen
    bed.cluster.wait_ready(deadline_s=HANG_S)
    return Driver("embedded", C_KINDS, process)


def pool(bed, address):
    command = [sys.executable, f"{HERE}/pool_driver.py", address]
    process = Process(bed, "pool", command, python_environment(bed))
    return Driver("pool", ("turn", "create"), process)


def python_environment(bed):
    return {"PYTHONPATH": f"{bed.source}/client/python:{HERE}", "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": f"{os.environ['TENURE_BUILD']}/holders/pycache"}


def python_commands(bed, is_quick):
    """The name of each Python driver, and its command without the address. The worker of uWSGI
    runs the blocking driver, so a cell needs only one of the two."""
    script = f"{HERE}/driver.py"
    for flavour in ("asyncio", "uvloop"):
        yield flavour, [sys.executable, script, flavour]
    if not is_quick and all(map(importlib.util.find_spec, ("gevent", "pyuwsgi"))):
        yield "gevent", [sys.executable, "-m", "gevent.monkey", script, "blocking"]
        yield "uwsgi", [f"{sys.prefix}/bin/uwsgi", "--master", "--enable-threads",
                        "--die-on-term", "--honour-stdin", "--socket", f"{bed.folder}/uwsgi.sock",
                        "--import", "uwsgi_driver", "--pyargv"]
        return
    if not is_quick:
        leave_out("gevent and uWSGI", "`scripts/setup --all` installs them")
    yield "blocking", [sys.executable, script, "blocking"]


def go_program(folder, target, name):
    """Builds a Go program into the build directory, once in each run of pytest. Even to find it
    up to date takes Go a third of a second."""
    program = f"{os.environ['TENURE_BUILD']}/holders/{name}{folder.replace('/', '-')}"
    os.makedirs(os.path.dirname(program), exist_ok=True)
    with open(f"{program}.lock", "a+", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        lock.seek(0)
        if lock.read() != RUN_ID:
            subprocess.run([find_go(folder), "build", "-buildvcs=false", "-o", program, target],
                           cwd=folder, check=True)
            lock.truncate(0)
            lock.write(RUN_ID)
    return program


def examples(bed):
    folder = f"{bed.source}/client/examples/http"
    files = "TENURE_TOKEN_FILE", "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "CURL_CA_BUNDLE"
    environment = {"TENURE_HTTP": f"https://{HTTP_NAME}:{HTTP_PORT}", "NO_PROXY": "*",
                   "no_proxy": "*", **dict.fromkeys(files, bed.token_file)}

    def example(name, command, work):
        def launch(hold):
            return Process(bed, hold.id, [*command, "lock", hold.key, *work], environment)
        return Program(name, ("fair",), launch, is_example=True)

    yield example("lock.sh", [f"{folder}/lock.sh"], WORK)
    yield example("lock.go", [go_program(folder, "lock.go", "example")], ["600"])


def node_library(bed, hosts):
    path = f"{bed.source}/client/node/tenure.mjs"
    if not shutil.which("node"):
        leave_out("Node.js", "`scripts/setup --node` installs it")
    else:
        urls = [f"https://{host}:{HTTP_PORT}" for host in hosts]
        command = ["node", f"{HERE}/driver.mjs", path, bed.token_file, *urls]
        yield Driver("node", KINDS[1:5], Process(bed, "node", command, {}))
