"""The backend for one Docker engine, through the ``docker`` command.

A container is this pool's only if its name is ``POOL-ID`` and its labels agree: an image that was
committed from a sandbox carries the labels, but no image carries a name. The name also makes a
second create of one id fail. A container is removed by container id, which is its incarnation.

Docker gives the IP address of a container that has exited to the next one, so a URL has that
address only if the gateway has no other way to the container; see ``_url_on_network``.
"""

from __future__ import annotations

import asyncio
import contextlib
import csv
import hashlib
import io
import json
import math
import os
import re
import signal
import uuid
from collections.abc import Sequence
from dataclasses import replace
from subprocess import DEVNULL, PIPE, STDOUT
from typing import Any

from tenure.duration import Duration
from tenure.sandbox import _log, http_client
from tenure.sandbox.backend import Health, Instance, check_name, fleet_mark, is_foreign
from tenure.sandbox.config import invalid, milliseconds
from tenure.sandbox.docker import config as docker_config
from tenure.sandbox.docker import env as docker_env
from tenure.sandbox.docker import network as docker_network
from tenure.sandbox.docker import podman as docker_podman
from tenure.sandbox.docker.network import LOOPBACK
from tenure.sandbox.errors import BackendError, NotReadyError, SandboxError
from tenure.sandbox.spec import Mount, Spec

_FORMAT = (
    '{{.ID}}\t{{.State}}\t{{.Status}}\t{{.Label "tenure.id"}}\t{{.Label "tenure.identity"}}'
    '\t{{.Ports}}\t{{.Names}}\t{{.Label "tenure.spec"}}\t{{.Label "tenure.mounts"}}'
    '\t{{.Label "tenure.fleet"}}\t{{.Label "tenure.revision"}}'
)
# The options of a Spec that become one option of `docker run`, and the values that they take.
_LIMITS = {
    "memory": r"(?i)\d+(\.\d+)?([kmgt]i?)?b?",
    "cpus": r"\d+(\.\d+)?",
    "pids_limit": r"\d+",
    "user": r"[\w.-]+(:[\w.-]+)?",
}
# The defaults that protect the gateway; run_args and a Spec override them.
_PIDS_LIMIT = 4096  # processes and threads, so that one sandbox cannot use up the host's
_OOM_SCORE_ADJ = 500  # a full host kills in sandboxes first, unless a process has half its memory
_ENV_BYTES_MAX = 128 * 1024  # Linux starts no program with a variable or an argument of this size
# Docker 20.10 leaves the file systems below a read-only mount writable, so they are left out. The
# docker command has the first spelling from version 25 on, and the second before version 29.
_NO_RECURSION, _NO_RECURSION_OLD = "bind-recursive=disabled", "bind-nonrecursive"
_CUT_OFF = re.compile("error during connect|connection reset by peer")
_NO_ENGINE = re.compile("(?i)(cannot|failed to|unable to) connect to (the docker|podman)")
_PULL = re.compile(b"Unable to find image|Trying to pull")
_NETWORK_RULE = (
    "must be chosen, since on the engine's default network each sandbox reaches all others and "
    'the host. For a sandbox without a port, pass network="none". For one with a port, make the '
    'network that docs/sandbox-pool.md shows under "Networks", and pass its name. '
    'If sandboxes may reach each other and the host, pass network="bridge"'
)
_LOCAL = f"{LOOPBACK}:"  # begins a port that is published on loopback
_EXPOSED_REVISION = hashlib.sha256(b"exposed").hexdigest()  # no pool has it
_ALIAS_PREFIX = "tenure-sandbox-"
_EARLY_EXIT_S = 0.1
_LOG_LINES = 20
_LOG_LEN_MAX = 2000
_LOG_WAIT_S = 3  # the pool waits 5 s for an explanation
# Another gateway is creating or removing the same container: wait up to 10 s for the result.
_RACE_POLLS = 50
_RACE_POLL_S = 0.2


class DockerBackend:
    """Runs each sandbox as a container, through the ``docker`` command.

    A container is ready when it runs, and its HEALTHCHECK (if any) and the probe pass.

    Args:
        image: to run.
        name: of the pool, the label ``tenure.pool``. Other containers are never touched.
        command: in place of the image's own.
        port: the container's HTTP port, published on a free port of ``host``. None: no URL.
        host: the IPv4 address to publish on, at which the gateways reach the containers. None:
            127.0.0.1. It is unused with any ``network`` but "bridge".
        ready_path: a GET of it must return a status below 400. None: no probe, so a turn may
            begin before the port answers.
        run_args: more options for ``docker run``, such as ``["--memory", "1g"]``. They override
            the defaults ``--pids-limit=4096`` and ``--oom-score-adj=500``.
        docker: the command, such as ``["docker", "--context", "sandboxes"]``.
        network: the Docker network that the containers join, or "none"; not "host". It is
            required, unless ``run_args`` has a ``--network``. If the gateway uses Docker's DNS
            server, as it does in a container on that network, ``port`` is not published. On
            "bridge", the engine's default, it always is, and a ``--network`` in the ``run_args``
            of a Spec takes that network's place.
        stop_timeout_ms: between the stop signal and SIGKILL. 0: SIGKILL at once.
        mounts: False if the engine does not see the gateway's files; mounts are then left out.
        revision: a text that stands for the other arguments, if they differ between processes
            that must keep each other's sandboxes. Only a change of it then replaces sandboxes.
    """

    shares_machine = True  # creates on one engine slow each other down

    def __init__(
        self,
        image: str,
        *,
        name: str = "sandboxes",
        command: Sequence[str] = (),
        port: int | None = None,
        host: str | None = None,
        ready_path: str | None = "/",
        run_args: Sequence[str] = (),
        docker: Sequence[str] = ("docker",),
        network: str | None = None,
        stop_timeout_ms: Duration = 0,
        mounts: bool = True,
        revision: str | None = None,
    ) -> None:
        if port is not None and (type(port) is not int or not 1 <= port <= 65535):
            raise invalid("port", port, "must be an integer in 1..65535 or None")
        if network is not None and check_name("network", network) == "host":
            raise invalid("network", network, "must give each container an address of its own")
        if network == "none" and port is not None:
            raise invalid("network", network, "must give the container an address for its port")
        if revision is not None and (not isinstance(revision, str) or not revision):
            raise invalid("revision", revision, "must be a string that is not empty, or None")
        self._image, self._command = _check_image(image), _check_words("command", command)
        self._name = check_name("name", name)
        self._port, self._host = port, host or LOOPBACK
        self._ready_path = http_client.check_path("ready_path", ready_path)
        self._docker = _check_words("docker", docker)
        self._mounts = mounts
        self._stop_timeout_s = math.ceil(milliseconds("stop_timeout_ms", stop_timeout_ms, 0) / 1000)
        self._run_args = _check_words("run_args", run_args)
        if network is None and not docker_network.is_named_in(self._run_args):
            raise invalid("network", network, _NETWORK_RULE)
        # With a host, the gateways use the published port, and need not look at the network.
        self._network = None if network == "bridge" and host else network
        self._has_names = network is not None and docker_network.uses_docker_resolver()
        self._host_proxies = docker_env.HostProxies(self._docker, self._run)
        self._unnoticed_deaths = docker_podman.UnnoticedDeaths(self._run)
        self._no_recursion = _NO_RECURSION
        self.scope = f"docker:{name}"
        self.is_local = docker_config.has_local_engine(self._docker)
        made_of: list[object] = [image, self._command, self._run_args, network, port]
        if port is not None and self._network is None and self._host != LOOPBACK:
            made_of.append(self._host)  # only where it decides where the port is published
        self.revision = hashlib.sha256((revision or json.dumps(made_of)).encode()).hexdigest()
        # The revisions of 0.14.0 lack the host, so only its ports show that a container is exposed.
        is_on_loopback = self._network == "bridge" or (not self._network and self._host == LOOPBACK)
        self._must_be_on_loopback = is_on_loopback and revision is None
        self._other_revisions: dict[str, str] = {}  # by container id

    def check_spec(self, spec: Spec) -> None:
        """Raises InvalidError for an option that this backend does not know, or a bad value."""
        known = ("image", "command", "run_args", *_LIMITS)
        for name, value in spec.options.items():
            if name not in known:
                raise invalid("options", name, f"must be among {', '.join(known)}")
            if name == "image":
                _check_image(value)
            elif name not in _LIMITS:
                _check_words(name, value)
            elif isinstance(value, bool | None) or not re.fullmatch(_LIMITS[name], str(value)):
                raise invalid(name, value, f"must match {_LIMITS[name]}")
        for name, value in spec.env.items():
            if len(f"--env={name}={value}".encode()) >= _ENV_BYTES_MAX:
                raise invalid("env", name, "must have less than 128 KiB in each variable")
        docker_env.spec_options(spec, self._docker[0])  # raises for a value that it cannot hide

    async def create(
        self,
        sandbox_id: str,
        identity: str,
        *,
        user: str = "",
        thread: str | None = None,
        spec: Spec = Spec(),
    ) -> Instance:
        self.check_spec(spec)
        name = f"{self._name}-{sandbox_id}"
        labels = {"pool": self._name, "id": sandbox_id, "identity": identity, "spec": spec.digest}
        labels["mounts"] = "yes" if self._mounts and spec.mounts else "no"
        labels["fleet"] = fleet_mark() or ""  # also if empty, to replace a label of the image
        labels["revision"] = self.revision
        env_options, env_file, env = docker_env.spec_options(spec, self._docker[0])
        proxies = [one for one in env_options if one.split("=")[1].upper() in docker_env.PROXIES]
        no_recursion = self._no_recursion
        arguments = (
            f"--stop-timeout={self._stop_timeout_s}",  # Podman's `rm --force` waits that long
            f"--pids-limit={_PIDS_LIMIT}",
            f"--oom-score-adj={_OOM_SCORE_ADJ}",
            *self._network_options(spec),
            *await self._host_proxies.options(spec),
            *proxies,  # so that the operator's run_args override them
            *self._run_args,
            *(_limit_option(key, spec.options[key]) for key in _LIMITS if key in spec.options),
            *spec.options.get("run_args", ()),
            *(_mount_option(mount, no_recursion) for mount in spec.mounts if self._mounts),
            *(one for one in env_options if one not in proxies),
            *(f"--label=tenure.{key}={value}" for key, value in labels.items()),
            f"--name={name}",
            spec.options.get("image", self._image),
            *spec.options.get("command", self._command),
        )
        failure: SandboxError = NotReadyError(f"{name} exited during start-up, and --rm removed it")
        polls = 1
        try:
            await self._run("run", "--detach", *arguments, stdin=env_file, env=env)
        except BackendError as error:
            if no_recursion == _NO_RECURSION and "bind-recursive" in str(error):
                self._no_recursion = _NO_RECURSION_OLD
                return await DockerBackend.create(self, sandbox_id, identity, spec=spec)
            if "already in use" not in str(error):
                raise
            failure, polls = error, _RACE_POLLS
        if self._port is None or self._ready_path is None:  # no probe will show an early exit
            await asyncio.sleep(_EARLY_EXIT_S)
            with contextlib.suppress(BackendError):  # unlike `ps`, it waits for an exit under way
                await self._run("inspect", "--type=container", "--format={{.Id}}", name)
        for _ in range(polls):
            if (instance := await self._find_created(sandbox_id, name)) is not None:
                return instance
            await asyncio.sleep(_RACE_POLL_S)
        raise failure

    async def find(self, sandbox_id: str) -> Instance | None:
        """Also starts a container whose gateway died between Docker's create and start, unless it
        is another fleet's."""
        condition = f"label=tenure.id={sandbox_id}"
        found = await self._containers(condition)
        if found and found[0][1] == "created" and not is_foreign(found[0][0]):
            with contextlib.suppress(BackendError):  # its state says what came of it
                await self._run("start", found[0][0].incarnation)
            found = await self._containers(condition)
        if not found:
            return None
        instance, state = found[0]
        if state == "created" and not is_foreign(instance):
            return replace(instance, health=Health.DEAD)
        if state != "running":
            return instance
        if await self._unnoticed_deaths.has_died(instance.incarnation):
            return replace(instance, health=Health.DEAD)
        return await self._probe(instance)

    async def list(self) -> Sequence[Instance]:
        known = set(self._other_revisions)
        listed = [instance for instance, _ in await self._containers("label=tenure.id")]
        for container in known.difference(one.incarnation for one in listed):
            self._other_revisions.pop(container, None)
        return listed

    def revision_of(self, instance: Instance) -> str:
        """Of a container that was found. One without the label counts as this backend's."""
        return self._other_revisions.get(instance.incarnation, self.revision)

    async def explain(self, instance: Instance) -> str:
        """The container's state or exit code, the probe's result, and the last lines of its log."""
        container = instance.incarnation
        state = json.loads(await self._run("inspect", "--format={{json .State}}", container))
        reason = f"it is {state['Status']}"
        if not state["Running"]:
            cause = state["Error"]
            if state["OOMKilled"]:  # the flag stays set after the kill of any process
                is_killed = state["ExitCode"] == 128 + signal.SIGKILL
                cause = "out of memory" if is_killed else "a process in it had run out of memory"
            reason = f"exit code {state['ExitCode']}" + (cause and f" ({cause})")
        elif await self._unnoticed_deaths.has_died(container):
            reason = "it was killed together with its monitor, conmon"
        else:
            check = (state.get("Health") or {}).get("Status")  # Podman 4 has an empty one
            reason += f" and {check}" if check else ""
            reason += await http_client.explain_probe(instance, self._ready_path)
            if self._port is not None and instance.url is None:
                reason += f", but port {self._port} is not published; is --network in run_args?"
        # Not every log driver can be read, and the exit code must not wait for a slow one.
        with contextlib.suppress(BackendError, TimeoutError):
            reading = self._run("logs", f"--tail={_LOG_LINES}", container, stderr=STDOUT)
            log = await asyncio.wait_for(reading, _LOG_WAIT_S)
            lines = f"\n{log.rstrip()[-_LOG_LEN_MAX:]}".replace("\n", "\n  ")
            reason += log.strip() and f"; its last lines:{lines}"
        return reason

    async def stop(self, instance: Instance) -> None:
        """Another fleet's dead container gets no signal, so that the engine refuses the removal
        if somebody has started it again."""
        may_kill = not (instance.health is Health.DEAD and is_foreign(instance))
        if may_kill and self._stop_timeout_s:
            with contextlib.suppress(BackendError):  # the removal kills it, or reports the error
                await self._run("stop", "-t", str(self._stop_timeout_s), instance.incarnation)
        try:
            await self._run("rm", *["--force"] * may_kill, "--volumes", instance.incarnation)
        except BackendError:
            for _ in range(_RACE_POLLS):
                if not (left := await self._containers(f"id={instance.incarnation}")):
                    return
                if not may_kill and left[0][0].health is not Health.DEAD:
                    break
                await asyncio.sleep(_RACE_POLL_S)
            raise

    async def _find_created(self, sandbox_id: str, name: str) -> Instance | None:
        try:
            return await self.find(sandbox_id)
        except docker_network.RoutedError:  # no pool can use it, and its port is open
            await self._run("rm", "--force", "--volumes", name)
            raise

    async def _containers(self, condition: str) -> Sequence[tuple[Instance, str]]:
        """The pool's containers, each with its state."""
        prefix = self._name.replace(".", "[.]")
        conditions = (f"label=tenure.pool={self._name}", f"name=^/?{prefix}-", condition)
        filters = (f"--filter={one}" for one in conditions)
        output = await self._run("ps", "--all", "--no-trunc", *filters, "--format", _FORMAT)
        containers: list[tuple[Instance, str]] = []
        for line in output.splitlines():
            try:
                containers.extend(self._parse(line))
            except ValueError as error:
                _log.warning("ignoring the container %s: %s", line[:12], error)
        return containers

    def _parse(self, line: str) -> Sequence[tuple[Instance, str]]:
        """Empty if the container only carries the pool's labels."""
        container, state, status, key, identity, ports, names, *labels = line.split("\t")
        digest, mounts, fleet, revision = labels
        if f"{self._name}-{key}" not in names.split(","):
            return []
        if revision not in ("", self.revision):
            self._other_revisions[container] = revision
        elif self._must_be_on_loopback and self._published_url(ports) and _LOCAL not in ports:
            self._other_revisions[container] = _EXPOSED_REVISION
        health = Health.STARTING
        if state in ("exited", "dead", "removing"):
            health = Health.DEAD
        elif state == "running" and not re.search(r"[( ](starting|unhealthy)\)", status):
            health = Health.READY
        url = self._published_url(ports)
        instance = Instance(self.scope, key, container, identity or None, url, health)
        digest = digest or Spec().digest  # version 0.2 of this backend made containers without one
        instance = replace(instance, spec_digest=digest, has_mounts=mounts == "yes")
        return [(replace(instance, fleet=fleet or None), state)]

    def _published_url(self, ports: str) -> str | None:
        """Each address has its own ports, and a pool with another ``host`` may have made the
        container. So the address comes from the engine, unless it published on all of them."""
        published = re.search(rf"([\d.]*):(\d+)->{self._port}/tcp", ports)
        if published is None:
            return None
        address, port = published.groups()
        if address == "0.0.0.0" or "." not in address:
            address = self._host
        return f"http://{address}:{port}"

    async def _probe(self, instance: Instance) -> Instance:
        if self._port is None:
            return instance
        if self._network is not None:
            # A container from before the network was set has no address there, but a host port.
            url = await self._url_on_network(instance.incarnation, self._network)
            instance = replace(instance, url=url or instance.url)
        if instance.url is None:
            return replace(instance, health=Health.STARTING)
        if self._ready_path is None:
            return instance
        return await http_client.probed(instance, self._ready_path)

    def _network_options(self, spec: Spec) -> Sequence[str]:
        network = self._network
        if network == "bridge" and docker_network.is_named_in(spec.options.get("run_args", ())):
            network = None  # Docker refuses its default network together with another
        options = [] if network is None else ["--network", network]
        if self._has_names and network not in (None, "bridge", "none"):
            options.append(f"--network-alias={_ALIAS_PREFIX}{uuid.uuid4().hex}")
        elif self._port is not None:
            options += ["--publish", f"{LOOPBACK if options else self._host}::{self._port}"]
        return options

    async def _url_on_network(self, container: str, network: str) -> str | None:
        """The first that this gateway can use: a name that no other container ever has, a port of
        the engine's host, which Docker assigns in rotation, or the container's IP address."""
        form = "--format={{json .NetworkSettings}}"
        settings = json.loads(await self._run("inspect", form, container))
        endpoint = docker_network.find_endpoint(settings["Networks"] or {}, network)
        if not (address := endpoint.get("IPAddress")):
            return None
        if self._has_names:
            aliases = [*(endpoint.get("Aliases") or ()), container[:12]]
            name = next((one for one in aliases if one.startswith(_ALIAS_PREFIX)), aliases[-1])
            with contextlib.suppress(OSError):  # the gateway is on another network
                if address in await http_client.resolve(name):
                    return f"http://{name}:{self._port}"
        bindings = (settings.get("Ports") or {}).get(f"{self._port}/tcp") or ()
        for port in docker_network.loopback_ports(bindings, network):
            if docker_network.is_published_here(port, settings, endpoint):
                return f"http://{LOOPBACK}:{port}"
        return f"http://{address}:{self._port}"

    async def _run(
        self,
        *arguments: str,
        stdin: bytes = b"",
        stderr: int = PIPE,
        env: dict[str, str | None] | None = None,
    ) -> str:
        """``env`` changes the command's environment, where None removes a variable."""
        variables: dict[str, str | None] = dict(os.environ)
        variables.update(env or {})
        source = await _pipe_with(stdin) if stdin else DEVNULL
        try:
            process = await asyncio.create_subprocess_exec(
                *self._docker,
                *arguments,
                stdin=source,
                stdout=PIPE,
                stderr=stderr,
                env={name: value for name, value in variables.items() if value is not None},
            )
        except OSError as error:
            raise BackendError(f"cannot run {self._docker[0]}: {error}") from error
        finally:
            if stdin:
                os.close(source)
        output, errors = bytearray(), bytearray()
        try:
            await asyncio.gather(_read(process.stdout, output), _read(process.stderr, errors))
            await process.wait()
        except asyncio.CancelledError as cancelled:
            with contextlib.suppress(OSError):  # which includes TimeoutError
                process.kill()
                await asyncio.wait_for(process.wait(), 0.1)  # a wrapper's child may hold the pipes
            if _PULL.search(errors):
                raise cancelled from BackendError("the engine had to pull the image; pull it first")
            raise
        if process.returncode != 0:
            reason = (errors or output).decode(errors="replace").strip()[-500:]
            message = f"docker {arguments[0]} exited with {process.returncode}: {reason}"
            raise BackendError(message) from _connection_error(process.returncode or 0, reason)
        return output.decode(errors="replace")


def _connection_error(exit_code: int, reason: str) -> ConnectionError | None:
    """The cause of a failed docker command that has not reached the engine, or has lost it."""
    if exit_code < 0 or _CUT_OFF.search(reason):
        return ConnectionAbortedError()
    return ConnectionRefusedError() if _NO_ENGINE.search(reason) else None


async def _read(stream: asyncio.StreamReader | None, into: bytearray) -> None:
    """Unlike ``communicate``, this keeps what it has read when it is cancelled."""
    while stream is not None and (chunk := await stream.read(65536)):
        into += chunk


async def _pipe_with(data: bytes) -> int:
    """The end to read from. For ``PIPE`` uvloop makes a socket, which /dev/stdin cannot open."""
    source, sink = os.pipe()
    loop = asyncio.get_running_loop()
    transport, _ = await loop.connect_write_pipe(asyncio.Protocol, open(sink, "wb", buffering=0))
    transport.write(data)
    transport.close()  # after the last byte
    return source


def _mount_option(mount: Mount, no_recursion: str) -> str:
    """Docker reads the value as a line of CSV, so a quoted path may hold commas and colons."""
    fields = ["type=bind", f"source={mount.source}", f"target={mount.target}"]
    fields += ["readonly", no_recursion] * mount.read_only
    line = io.StringIO()
    csv.writer(line, lineterminator="").writerow(fields)
    return f"--mount={line.getvalue()}"


def _limit_option(key: str, value: object) -> str:
    """Docker refuses a fraction of a nanocore, and reads Kubernetes' "1Gi" only as "1Gib"."""
    if isinstance(value, float):
        value = round(value, 9)
    suffix = "b" if key == "memory" and str(value).lower().endswith("i") else ""
    return f"--{key.replace('_', '-')}={value}{suffix}"


def _check_image(image: object) -> str:
    if not isinstance(image, str) or not re.fullmatch(r"\w[!-~]*", image):
        raise invalid("image", image, "must be the name of an image")
    return image


def _check_words(field: str, words: Any) -> tuple[str, ...]:
    is_list = hasattr(words, "__iter__") and not isinstance(words, (str, dict))
    if not is_list or not all(isinstance(word, str) and "\0" not in word for word in words):
        raise invalid(field, words, "must be a list of strings")
    return tuple(words)
