"""A plugin for DeerFlow. Its reaper looks once a minute, and has no setting for that.

While the file that KEEP_IDLE names exists, the reaper still adopts sandboxes, but stops none.
"""
import os

from deerflow.community.aio_sandbox import AioSandboxProvider


def install(registry, config):
    reap = AioSandboxProvider._cleanup_idle_sandboxes

    def reap_unless_kept(provider, idle_timeout):
        if not os.path.exists(os.environ["KEEP_IDLE"]):
            reap(provider, idle_timeout)

    AioSandboxProvider.IDLE_CHECK_INTERVAL = 1
    AioSandboxProvider._cleanup_idle_sandboxes = reap_unless_kept
