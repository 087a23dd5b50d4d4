"""The backend for one Docker engine, through the ``docker`` command.

Labels mark a container as this pool's and carry its id and identity. Its name makes a second create
of one id fail. It is removed by container id, which is its incarnation.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
from dataclasses import replace
from subprocess import DEVNULL, PIPE
from typing import Sequence

from tenure.sandbox import http_client
from tenure.sandbox.backend import Health, Instance, check_name
from tenure.sandbox.config import invalid
from tenure.sandbox.errors import BackendError

_FORMAT = (
    '{{.ID}}\t{{.State}}\t{{.Status}}\t{{.Label "tenure.id"}}\t{{.Label "tenure.identity"}}'
    "\t{{.Ports}}"
)
_PROBE_TIMEOUT_S = 2.0
# Another gateway is creating or removing the same container: wait up to 10 s for the result.
_RACE_POLLS = 50
_RACE_POLL_S = 0.2
_log = logging.getLogger("tenure.sandbox")


class DockerBackend:
    """A container is ready when it runs, its HEALTHCHECK (if any) passes and its port answers.

    Args:
        image: to run.
        name: of the pool, the label ``tenure.pool``. Other containers are never touched.
        command: in place of the image's own.
        port: the container's HTTP port, published on a free port of ``host``. None: no URL.
        host: the IPv4 address to publish on, at which the gateways reach the containers.
        ready_path: a GET of it must return a status below 400. None: no probe.
        run_args: more options for ``docker run``, such as ``["--memory", "1g"]``.
        docker: the command, such as ``["docker", "--context", "sandboxes"]``.
    """

    def __init__(
        self,
        image: str,
        *,
        name: str = "sandboxes",
        command: Sequence[str] = (),
        port: int | None = None,
        host: str = "127.0.0.1",
        ready_path: str | None = "/",
        run_args: Sequence[str] = (),
        docker: Sequence[str] = ("docker",),
    ) -> None:
        if not isinstance(image, str) or not re.fullmatch(r"\w\S*", image):
            raise invalid("image", image, "must be the name of an image")
        if port is not None and (type(port) is not int or not 1 <= port <= 65535):
            raise invalid("port", port, "must be an integer in 1..65535 or None")
        if ready_path is not None and not re.fullmatch("/[!-~]*", str(ready_path)):
            raise invalid("ready_path", ready_path, "must be a URL path or None")
        for field, words in (("command", command), ("run_args", run_args), ("docker", docker)):
            if isinstance(words, str) or not all(isinstance(word, str) for word in words):
                raise invalid(field, words, "must be a list of strings")
        self._name = check_name("name", name)
        self._port, self._host, self._ready_path = port, host, ready_path
        self._docker = tuple(docker)
        publish = () if port is None else ("--publish", f"{host}::{port}")
        self._run_args = (*publish, *run_args, image, *command)
        self.scope = f"docker:{name}"

    async def create(self, sandbox_id: str, identity: str) -> Instance:
        labels = {"pool": self._name, "id": sandbox_id, "identity": identity}
        options = [f"--label=tenure.{name}={value}" for name, value in labels.items()]
        name = f"{self._name}-{sandbox_id}"
        failure = BackendError(f"the container {name} was removed as soon as it started")
        polls = 1
        try:
            await self._run("run", "--detach", "--name", name, *options, *self._run_args)
        except BackendError as error:
            if "already in use" not in str(error):
                raise
            failure, polls = error, _RACE_POLLS
        for _ in range(polls):
            if (instance := await self.find(sandbox_id)) is not None:
                return instance
            await asyncio.sleep(_RACE_POLL_S)
        raise failure

    async def find(self, sandbox_id: str) -> Instance | None:
        for instance in await self._containers(f"label=tenure.id={sandbox_id}"):
            if instance.health is Health.READY and not await self._answers(instance):
                return replace(instance, health=Health.STARTING)
            return instance
        return None

    async def list(self) -> Sequence[Instance]:
        return await self._containers("label=tenure.id")

    async def stop(self, instance: Instance) -> None:
        try:
            await self._run("rm", "--force", "--volumes", instance.incarnation)
        except BackendError:
            for _ in range(_RACE_POLLS):
                if not await self._containers(f"id={instance.incarnation}"):
                    return
                await asyncio.sleep(_RACE_POLL_S)
            raise

    async def _containers(self, condition: str) -> Sequence[Instance]:
        filters = (f"--filter=label=tenure.pool={self._name}", f"--filter={condition}")
        output = await self._run("ps", "--all", "--no-trunc", *filters, "--format", _FORMAT)
        instances = []
        for line in output.splitlines():
            try:
                instances.append(self._parse(line))
            except ValueError as error:
                _log.warning("ignoring the container %s: %s", line[:12], error)
        return instances

    def _parse(self, line: str) -> Instance:
        container, state, status, sandbox_id, identity, ports = line.split("\t")
        health = Health.STARTING
        if state in ("exited", "dead", "removing") or "(unhealthy)" in status:
            health = Health.DEAD
        elif state == "running" and "(health: starting)" not in status:
            health = Health.READY
        published = re.search(rf":(\d+)->{self._port}/tcp", ports)
        url = f"http://{self._host}:{published[1]}" if published else None
        return Instance(self.scope, sandbox_id, container, identity or None, url, health)

    async def _answers(self, instance: Instance) -> bool:
        if instance.url is None or self._ready_path is None:
            return instance.url is not None or self._port is None
        probe = http_client.request("GET", instance.url + self._ready_path)
        try:
            status, _ = await asyncio.wait_for(probe, _PROBE_TIMEOUT_S)
        except (OSError, asyncio.TimeoutError):
            return False
        return status < 400

    async def _run(self, *arguments: str) -> str:
        try:
            process = await asyncio.create_subprocess_exec(
                *self._docker, *arguments, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
            )
        except OSError as error:
            raise BackendError(f"cannot run {self._docker[0]}: {error}") from error
        try:
            output, errors = await process.communicate()
        except asyncio.CancelledError:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
            raise
        if process.returncode != 0:
            reason = errors.decode(errors="replace").strip()[-500:]
            raise BackendError(f"docker {arguments[0]} exited with {process.returncode}: {reason}")
        return output.decode(errors="replace")
