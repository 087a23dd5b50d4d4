"""A plugin for DeerFlow. Its reaper looks once a minute, and has no setting for that."""
from deerflow.community.aio_sandbox import AioSandboxProvider


def install(registry, config):
    AioSandboxProvider.IDLE_CHECK_INTERVAL = 1
