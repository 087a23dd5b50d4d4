"""DeerFlow's web application in several processes, with PostgreSQL, Redis and a mock model."""
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import time

import httpx
import yaml

from chats import HANG_S, Model
from harness import free_port, wait_until
from manual_pages import temporary_folder
from postgres import postgresql
from redis_port import redis_server
from stand_ins import Provisioner
from ways import Plugin, Replicas, block

HERE = pathlib.Path(__file__).resolve().parent
CHECKOUT = pathlib.Path(os.environ["TENURE_TEST_DEERFLOW"])
RENEWAL_S, TTL_S, IDLE_S = 2, 8, 12


class Gateway:
    def __init__(self, way, number, folder, variables):
        self.name, self.port = f"gateway-{number}", free_port()
        self.url, self.log_path = f"http://127.0.0.1:{self.port}", folder / f"{self.name}.log"
        self.script = way.script(number, self.port)
        self.variables = {**variables, **way.variables(number), "GATEWAY_NAME": self.name}
        self.process, self.log_start = None, 0

    def start(self, script=None):
        with open(self.log_path, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(
                ["sh", "-c", script or self.script], cwd=CHECKOUT, env=self.variables,
                stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True)
        return self

    def log(self):
        """Since its last start."""
        return self.log_path.read_bytes()[self.log_start:].decode(errors="replace")

    def health_s(self):
        """How long `/health` takes, or None if it fails."""
        began_s = time.monotonic()
        with contextlib.suppress(httpx.HTTPError):
            httpx.get(f"{self.url}/health", timeout=HANG_S).raise_for_status()
            return time.monotonic() - began_s

    def wait_healthy(self):
        wait_until(lambda: self.process.poll() is not None or self.health_s(),
                   f"{self.name} is healthy", HANG_S, 0.2)
        assert self.process.poll() is None, f"{self.name} has exited: {self.log()[-3000:]}"

    def stop(self):
        self.process.terminate()
        self.process.wait(HANG_S)

    def kill(self):
        if self.process and self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


def configuration(way, model, sandbox):
    """DeerFlow's example, with the page's blocks and without what needs the internet."""
    config = yaml.safe_load((CHECKOUT / "config.example.yaml").read_text("utf-8"))
    config["plugins"] = []
    for name, value in {**yaml.safe_load(block("$DATABASE_URL")), **way.configuration()}.items():
        config[name] = {**config.get(name, {}), **value} if isinstance(value, dict) else value
    config["plugins"].append({"use": "quick_reaper:install", "required": True})
    config["models"] = [{"name": "mock", "use": "langchain_openai:ChatOpenAI", "model": "mock",
                         "api_key": "none", "base_url": model.url, "disable_streaming": True}]
    config["tools"] = [tool for tool in config["tools"] if tool["group"] != "web"]
    config["memory"] = {"enabled": False, "backend_config": {"token_counting": "char"}}
    config["loop_detection"] = {"enabled": False}  # A long turn repeats one tool.
    config["sandbox"] |= {"idle_timeout": IDLE_S, "replicas": 100, **sandbox}
    config["sandbox"]["ownership"] |= {"renewal_interval_seconds": RENEWAL_S,
                                       "ttl_multiplier": TTL_S // RENEWAL_S}
    return config


class Fleet(contextlib.ExitStack):
    """Starts all but the gateways. `sandbox` has settings in place of those of the provisioner."""

    def __init__(self, kind, count=3, **sandbox):
        super().__init__()
        with contextlib.ExitStack() as undo:
            undo.push(self)
            folder = pathlib.Path(self.enter_context(temporary_folder()))
            self.way = kind(self, folder)
            self.provisioner = self.enter_context(Provisioner())
            self.config = configuration(self.way, self.enter_context(Model()), sandbox or {
                "provisioner_url": self.provisioner.url, "provisioner_api_key": "$GATEWAY_NAME"})
            self.config_path, self.keep_path = folder / "config.yaml", folder / "keep-idle"
            self.configure()
            (folder / "extensions.json").write_text("{}")
            _, database = self.enter_context(postgresql())
            variables = {
                **os.environ, "PATH": f"{os.environ['TENURE_BUILD']}:{os.environ['PATH']}",
                "PYTHONPATH": f".:{HERE}:{os.environ['PYTHONPATH']}",
                "DEER_FLOW_PROJECT_ROOT": CHECKOUT, "DEER_FLOW_HOME": folder / "home",
                "DEER_FLOW_CONFIG_PATH": self.config_path, "KEEP_IDLE": self.keep_path,
                "DEER_FLOW_EXTENSIONS_CONFIG_PATH": folder / "extensions.json",
                "DEER_FLOW_AUTH_DISABLED": "1", "AUTH_JWT_SECRET": os.urandom(32).hex(),
                "DATABASE_URL": f"postgresql://postgres@/postgres?host={database}",
                "STREAMS_URL": f"redis://127.0.0.1:{self.enter_context(redis_server())}/0"}
            self.gateways = [Gateway(self.way, number, folder, variables)
                             for number in range(1, count + 1)]
            for gateway in self.gateways:
                self.callback(gateway.kill)
            undo.pop_all()

    def configure(self, **sandbox):
        """Writes config.yaml with these changes to its section `sandbox`. None omits a setting."""
        sandbox = {name: value for name, value in (self.config["sandbox"] | sandbox).items()
                   if value is not None}
        self.config_path.write_text(yaml.safe_dump(self.config | {"sandbox": sandbox}))

    def start(self):
        """The first gateway migrates the database alone. Under `tenure run` none starts before
        all nodes run, so there it runs once without a node."""
        first, *others = self.gateways
        if isinstance(self.way, Replicas):
            first.start(Plugin.script(self.way, 1, first.port)).wait_healthy()
            first.stop()
            others.append(first)
        else:
            first.start().wait_healthy()
        for gateway in [gateway.start() for gateway in others]:
            gateway.wait_healthy()
        return self

    @contextlib.contextmanager
    def keeping_idle(self):
        """For users who return to their sandboxes. On a busy machine, a gateway's first turn alone
        can take longer than IDLE_S, which stands for DeerFlow's ten minutes."""
        self.keep_path.touch()
        try:
            yield
        finally:
            self.keep_path.unlink()

    def print_logs(self):
        for gateway in self.gateways:
            lines = [line[:300] for line in gateway.log_path.read_text().splitlines()
                     if re.search("sandbox|tenure|error", line, re.IGNORECASE)
                     and not re.search("Found|Startup recon|list_running|Audit|Adding", line)]
            print(f"--- {gateway.name}", *lines[-60:], sep="\n")

    def wait_reaped(self, running=None):
        """An orphan's lease expires, its grace passes, and its adopter finds it idle."""
        wait_until(lambda: not (running or self.provisioner.running)(), "no sandbox is left",
                   2 * TTL_S + IDLE_S + 60, 0.2)
