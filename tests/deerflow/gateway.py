"""A gateway for test_gateways.py: DeerFlow's provider with the plugin, and no web application.

Usage: gateway.py PROVISIONER_URL NAME

It prints its owner name, and then answers each line `VERB ARGUMENT` with one line. The provider's
own threads renew and adopt, and its own handler of SIGTERM tears down.
"""
import logging
import os
import sys
from types import SimpleNamespace

import deerflow_replacements  # noqa: F401
from deerflow.community.aio_sandbox import aio_sandbox_provider as aio
from deerflow.community.aio_sandbox import remote_backend
from deerflow.config.sandbox_config import SandboxConfig, SandboxOwnershipConfig

import tenure.deerflow


def make_provider(provisioner_url, name):
    ownership = SandboxOwnershipConfig(
        type="redis", redis_url=f"tenure+unix://{os.environ['TENURE_SOCKET']}",
        renewal_interval_seconds=1, ttl_multiplier=6)
    # The API key tells the provisioner which gateway calls.
    sandbox = SandboxConfig(
        use="deerflow.community.aio_sandbox:AioSandboxProvider", ownership=ownership, replicas=10,
        provisioner_url=provisioner_url, provisioner_api_key=name)
    aio.get_app_config = lambda: SimpleNamespace(sandbox=sandbox, stream_bridge=None)
    remote_backend.user_should_see_legacy_skills = lambda user: False  # it reads config.yaml
    aio.AioSandboxProvider.IDLE_CHECK_INTERVAL = 0.5  # DeerFlow looks for orphans once a minute
    tenure.deerflow.install()
    return aio.AioSandboxProvider()


def main():
    logging.basicConfig(level=logging.INFO)
    provider = make_provider(*sys.argv[1:])
    verbs = {"acquire": lambda thread: provider.acquire(thread, user_id="user"),
             "release": provider.release,
             "is_warm": lambda sandbox: sandbox in provider._warm_pool,
             "get": lambda sandbox: provider.get(sandbox) is not None}
    print(provider._owner_id, flush=True)
    for line in sys.stdin:
        verb, argument = line.split()
        print(verbs[verb](argument), flush=True)


if __name__ == "__main__":
    main()
