"""What the docker command is set up to do, by its options, its environment and its files."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

# ssh as a wrapper, or one of Podman's ways to another machine.
_REMOTE = re.compile(r"\bssh\s|-remote\b|\s-r\b|--connection\b")
_SOCKET = re.compile("$|unix://|npipe://|fd://")


def has_local_engine(docker: Sequence[str]) -> bool:
    """False if anything may lead the command to another machine. A socket counts as local."""
    if os.getenv("CONTAINER_CONNECTION"):
        return False
    hosts = [os.getenv("DOCKER_HOST", ""), os.getenv("CONTAINER_HOST", "")]
    hosts += re.findall(r"\s(?:--host|--url|-H)[=\s]?(\S+)", " ".join(docker))
    context = _option(docker, "--context|-c") or os.getenv("DOCKER_CONTEXT")
    context = context or str(_read_config(docker).get("currentcontext") or "default")
    if context != "default":
        digest = hashlib.sha256(os.fsencode(context)).hexdigest()
        try:
            meta = json.loads(_read(docker, f"contexts/meta/{digest}/meta.json"))
            hosts.append(meta["Endpoints"]["docker"]["Host"])
        except (OSError, ValueError, KeyError):  # such as a context of another user, under sudo
            return False
    return all(map(_SOCKET.match, hosts)) and not _REMOTE.search(" ".join(docker))


def read_proxies(docker: Sequence[str]) -> dict[str, dict[str, Any]]:
    """The `proxies` of the command's config.json, by engine."""
    with contextlib.suppress(KeyError, AttributeError):
        proxies = _read_config(docker)["proxies"]
        return {host: _lower(entry or {}) for host, entry in proxies.items()}
    return {}


def _read_config(docker: Sequence[str]) -> dict[str, Any]:
    """Like the command, this ignores the case of a field's name, text after the JSON, and a file
    that it cannot read."""
    with contextlib.suppress(OSError, ValueError, AttributeError):
        config, _ = json.JSONDecoder().raw_decode(_read(docker, "config.json").lstrip())
        return _lower(config)
    return {}


def _read(docker: Sequence[str], name: str) -> str:
    directory = _option(docker, "--config") or os.getenv("DOCKER_CONFIG")
    return Path(directory or os.path.expanduser("~/.docker"), name).read_text("utf-8", "replace")


def _option(docker: Sequence[str], names: str) -> str | None:
    given = re.search(f"\0(?:{names})[=\0]([^\0]+)", "\0".join(docker))
    return given[1] if given else None


def _lower(fields: dict[str, Any]) -> dict[str, Any]:
    return {name.lower(): value for name, value in fields.items()}
