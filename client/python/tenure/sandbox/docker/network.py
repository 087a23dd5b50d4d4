"""Where the gateway stands in Docker's networks, which decides how it reaches a container.

A gateway in a container cannot use a network with ``enable_icc=false``. That option blocks all
connections between containers, including the gateway's.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tenure.sandbox.errors import BackendError

LOOPBACK = "127.0.0.1"
_DOCKER_RESOLVER = "127.0.0.11"  # in the containers of every network but the default one


class RoutedError(BackendError):
    """The network opens a container's port at the container's own address, and not on the host."""


def loopback_ports(bindings: Sequence[dict[str, str]], network: str) -> list[int]:
    """Where the engine has published a port on its loopback address. Raises RoutedError."""
    mapped = [one for one in bindings if one["HostPort"]]
    if bindings and not mapped:
        raise RoutedError(
            f'the network {network} has the gateway mode "routed", so Docker publishes no port on '
            "loopback. Make the network without com.docker.network.bridge.gateway_mode_ipv4=routed"
        )
    return [int(one["HostPort"]) for one in mapped if one["HostIp"] == LOOPBACK]


def find_endpoint(networks: dict[str, dict[str, Any]], network: str) -> dict[str, Any]:
    """Docker takes a network's name or the start of its id, and a name wins."""
    with_id = (one for one in networks.values() if one["NetworkID"].startswith(network))
    return networks.get(network) or next(with_id, None) or {}


def is_named_in(run_args: Sequence[str]) -> bool:
    return any(word.partition("=")[0] in ("--network", "--net") for word in run_args)


def uses_docker_resolver() -> bool:
    with contextlib.suppress(OSError):
        return _DOCKER_RESOLVER in Path("/etc/resolv.conf").read_text("latin-1").split()
    return False


def _can_bind(address: str, port: int = 0) -> bool:
    with contextlib.suppress(OSError), socket.socket() as probe:
        probe.bind((address, port))
        return bool(address)
    return False


def is_published_here(port: int, settings: dict[str, Any], endpoint: dict[str, Any]) -> bool:
    """True if a port that the engine published on its loopback address is on the gateway's."""
    if _can_bind(endpoint["Gateway"]):  # the engine's bridge is here
        return True
    if _can_bind(LOOPBACK, port):  # nothing listens there
        return False
    # A rootless engine hides its bridge from the host, but not the file of the container's network
    # namespace. An engine in a virtual machine hides both, and forwards only the port.
    return os.path.exists(settings.get("SandboxKey") or "") or not _is_on_subnet(endpoint)


def _is_on_subnet(endpoint: dict[str, Any]) -> bool:
    """True if the gateway has an address on the container's subnet. This sends no packet."""
    prefix_len = endpoint.get("IPPrefixLen", 32)
    subnet = ipaddress.ip_network((endpoint["IPAddress"], prefix_len), strict=False)
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((endpoint["IPAddress"], 1))
        return ipaddress.ip_address(probe.getsockname()[0]) in subnet
    return False
