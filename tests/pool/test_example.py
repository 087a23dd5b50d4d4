"""The example gateway as its guide runs it: two processes and real containers."""
import contextlib
import http.client
import os
import subprocess
import sys

import pytest

from engines import DockerEngine, environment
from harness import Cluster, check, free_port, wait_until

GATEWAY = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "client", "python",
                       "examples", "gateway.py")


def get(port, path):
    """(status, container, body), or None while nobody listens."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=90)) as link:
        try:
            link.request("GET", path)
        except ConnectionRefusedError:
            return None
        response = link.getresponse()
        return response.status, response.getheader("X-Sandbox"), response.read()


@pytest.mark.engine
@pytest.mark.timeout(180)
def case_example():
    with DockerEngine() as engine, Cluster(1) as cluster, contextlib.ExitStack() as stack:
        def start(idle_ms):
            port = free_port()
            process = stack.enter_context(subprocess.Popen(
                [sys.executable, "-B", GATEWAY, f"--port={port}", f"--name={engine.name}",
                 "--ttl-ms=2000", f"--idle-ms={idle_ms}", engine.name, *engine.command],
                env=environment(TENURE_SOCKET=cluster.nodes[0].socket_path)))
            stack.callback(process.kill)
            check(wait_until(lambda: get(port, "/"), "it listens")[0] == 404, "no usage")
            return process, port

        (first, first_port), (second, second_port) = start(600_000), start(600_000)
        status, container, body = get(first_port, "/alice/chat/hello")
        check(status == 200 and body.startswith(b"GET /hello "), f"got {status}: {body}")
        check(get(second_port, "/alice/chat")[1] == container, "the thread got another container")
        check(get(first_port, "/bob/chat")[1] not in (container, None), "two users share one")
        first.terminate()
        check(first.wait(60) == 0, "the gateway fails on SIGTERM")
        check(engine.containers() == [container], "a shutdown must stop its own containers only")
        second.kill()
        start(100)
        wait_until(lambda: not engine.containers(), "the orphan is reaped", 60, 0.3)
    return "shared, shut down, adopted and reaped"
