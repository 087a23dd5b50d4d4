"""A pool of sandboxes, one for each (user, thread), shared by any number of gateways::

    from tenure.sandbox import DockerBackend, Pool

    run_args = ["--memory=1g", "--dns=127.0.0.1", "--read-only", "--tmpfs=/tmp:exec,size=512m",
                "--log-driver=json-file", "--log-opt=max-size=1m"]
    backend = DockerBackend("my-sandbox", port=8080, network="apart", run_args=run_args)
    with Pool(backend) as pool:
        with pool.turn("alice", "thread-1") as sandbox:
            ...  # talk to sandbox.url

``AsyncPool`` is the implementation, and ``Pool`` runs it for blocking callers.
Guide: docs/sandbox-pool.md. Reference: docs/pool-reference.md.
"""

from __future__ import annotations

from tenure.sandbox.backend import (
    NO_INCARNATION,
    Backend,
    Capabilities,
    Health,
    Instance,
    Location,
    Presence,
    Support,
    fleet_mark,
)
from tenure.sandbox.blocking import Pool, Sandbox
from tenure.sandbox.config import Config
from tenure.sandbox.deerflow import DeerFlowBackend
from tenure.sandbox.docker import DockerBackend
from tenure.sandbox.ends import EndReason
from tenure.sandbox.errors import (
    BackendError,
    BusyError,
    CapacityError,
    ClosedError,
    IdentityError,
    NotReadyError,
    SandboxError,
)
from tenure.sandbox.layout import Layout
from tenure.sandbox.memory import MemoryBackend
from tenure.sandbox.pool import AsyncPool
from tenure.sandbox.registry import AsyncSandbox
from tenure.sandbox.remote import HttpBackend
from tenure.sandbox.spec import Mount, Spec

__all__ = [
    "AsyncPool",
    "AsyncSandbox",
    "Backend",
    "BackendError",
    "BusyError",
    "Capabilities",
    "CapacityError",
    "ClosedError",
    "Config",
    "DeerFlowBackend",
    "DockerBackend",
    "EndReason",
    "Health",
    "HttpBackend",
    "IdentityError",
    "Instance",
    "Layout",
    "Location",
    "MemoryBackend",
    "Mount",
    "NO_INCARNATION",
    "NotReadyError",
    "Pool",
    "Presence",
    "Sandbox",
    "SandboxError",
    "Spec",
    "Support",
    "fleet_mark",
]
