"""The options of ``docker run`` that make a container's environment.

A container gets the variables of its Spec. The docker command adds the host's proxies by itself, so
these options override each one that has a login: users' code must not get the host's password.
"""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable, Sequence

from tenure.sandbox import _log
from tenure.sandbox.config import invalid
from tenure.sandbox.docker.config import read_proxies
from tenure.sandbox.spec import Spec

_ENV_LINE_LEN_MAX = 16_000  # characters; Docker reads at most 64 KiB for a line of --env-file
# The variables that steer the docker command, its loader, or the ssh and helpers that it starts.
_CLIENT_VARIABLES = re.compile(
    r"(?i)(DOCKER|LD|XDG|OTEL|GLIBC|SSL_CERT|SSH_SK)_.*|.*_PROXY|SSH_(AUTH_SOCK|ASKPASS.*)"
    r"|(_?CONTAINERS?|PODMAN)_.*|STORAGE_(DRIVER|OPTS)|REGISTRY_AUTH_FILE"
    r"|GO(DEBUG|GC|MAXPROCS|MEMLIMIT|TRACEBACK)|(BASH_)?ENV|PATH|HOME|SHELL|TMPDIR"
)
# The docker command sets these, in both letter cases, from the `proxies` of its config.json.
PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "ALL_PROXY", "NO_PROXY")
_SHOWN_RULE = (
    "would appear on the command line, which all users of the host can read. Mount it as a file, "
    "or, if it is no secret, pass --env=NAME=VALUE in the run_args of the Spec"
)
_LOGIN = re.compile(r"(?s)^(\w+://)?.*@")  # in the URL of a proxy


def spec_options(spec: Spec, program: str) -> tuple[list[str], bytes, dict[str, str | None]]:
    """The options, the standard input, and more environment for the docker command.

    Every user of the host can read a command line. A value that --env-file cannot hold therefore
    goes into the command's environment, unless it could steer the command there, or ``program``
    is a wrapper such as sudo, which would drop it. Such a value raises InvalidError.

    The command's own proxies override --env-file, but not a variable that an --env names. An --env
    without a value leaves the file's value in place, if the command's environment has no other.
    Docker's manual says that it unsets the variable, but Docker's and Podman's commands keep the
    value. The case pool/specs fails with a command that does not."""
    options, text = [], ""
    env: dict[str, str | None] = {}  # None: the command must not have that variable
    is_wrapped = os.path.basename(program) not in ("docker", "podman")
    proxies = {
        spelling: value
        for name, value in spec.env.items() if name.upper() in PROXIES
        for spelling in (name.upper(), name.lower())
    }
    for name, value in {**proxies, **spec.env}.items():
        line = f"{name}={value}"
        if len(line) > _ENV_LINE_LEN_MAX or re.search("[\r\n]", line):
            if is_wrapped or _CLIENT_VARIABLES.fullmatch(name):
                raise invalid("env", name, _SHOWN_RULE)
            options.append(f"--env={name}")
            env[name] = value
            continue
        text += f"{line}\n"
        if name not in proxies:
            continue
        if not is_wrapped and os.getenv(name, value) == value:
            options.append(f"--env={name}")
        elif "@" not in value:  # without a login, a proxy is no secret
            options.append(f"--env={line}")
        elif is_wrapped:
            raise invalid("env", name, _SHOWN_RULE)
        else:
            options.append(f"--env={name}")
            env[name] = None
    if text:
        options.append("--env-file=/dev/stdin")
    return options, text.encode(), env


class HostProxies:
    """Keeps the logins of the host's proxies out of containers. ``run`` runs ``docker``.

    It cannot see the configuration of another user, as under sudo, or that of Podman's service."""

    def __init__(self, docker: Sequence[str], run: Callable[..., Awaitable[str]]) -> None:
        self._docker, self._run = docker, run
        self._warned: set[str] = set()

    async def options(self, spec: Spec) -> list[str]:
        """Under Docker the proxy itself stays, so a sandbox gets its refusal, and does not go
        around it. A variable that the Spec sets is left to ``spec_options``."""
        names = sorted(set(PROXIES) - {name.upper() for name in spec.env})
        exported = [one for one in names if "@" in os.getenv(one, "") + os.getenv(one.lower(), "")]
        # Podman's command passes its own variables on, and can be installed under any name.
        if exported and "podman" in (await self._run("--version")).lower():
            self._warn(exported)
            return ["--http-proxy=false"]
        urls = await self._configured_with_login(names)
        self._warn(list(urls))
        # A wrapper or Podman may not use that configuration, so it must not get a proxy from it.
        is_wrapped = os.path.basename(self._docker[0]) != "docker"
        return [
            f"--env={spelling}=" + ("" if is_wrapped else _LOGIN.sub(r"\1", url))
            for name, url in urls.items() for spelling in (name, name.lower())
        ]

    async def _configured_with_login(self, names: Sequence[str]) -> dict[str, str]:
        """The entry of the engine's address takes the place of the entry "default"."""
        entries = read_proxies(self._docker)
        entry = entries.get("default", {})
        if entries.keys() - {"default"} and "@" in str([*entries.values()]):
            host = await self._run("context", "inspect", "--format={{.Endpoints.docker.Host}}")
            if not host.startswith("ssh:"):  # the command looks up no entry by such an address
                entry = entries.get(host.strip(), entry)
        urls = {name: str(entry.get(name.replace("_", "").lower())) for name in names}
        return {name: url for name, url in urls.items() if "@" in url}

    def _warn(self, names: Sequence[str]) -> None:
        if new := [name for name in names if name not in self._warned]:
            self._warned.update(new)
            _log.warning(
                "sandboxes do not get the host's login to the proxy in %s; "
                "if users' code may have it, set that variable in the Spec", ", ".join(new)
            )
