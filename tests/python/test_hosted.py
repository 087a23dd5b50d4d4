"""The client inside other people's programs: after a fork that calls no hook of Python's, and under
gevent and eventlet. tests/holders has a real uWSGI."""
import importlib.util
import os
import pathlib
import subprocess
import sys

import pytest

import tenure
from harness import Cluster, Skip, check

PROGRAMS = pathlib.Path(__file__).with_name("hosted_programs.py")


@pytest.mark.parametrize("program, is_remote", [
    ("fork_after_short_lock", False), ("fork_beside_full_lane", False),
    ("fork_during_lookup", True), ("fork_during_handshake", True),
    ("gevent_after_lock_in_pool", False), ("eventlet_after_lock_in_pool", False),
    ("gevent_with_one_client_in_two_hubs", False), ("gevent_with_one_client_in_two_hubs", True),
    ("gevent_fork_beside_waiter", False), ("gevent_fork_beside_waiter", True),
    ("eventlet_fork_beside_waiter", False), ("fork_on_top_of_waiter", False),
    ("gevent_fork_beside_holders", False), ("eventlet_fork_beside_holders", False),
    ("eventlet_with_name", True)])
def case_hosted(program: str, is_remote: bool) -> None:
    host = program.split("_")[0]
    if host != "fork" and not importlib.util.find_spec(host):
        raise Skip(f"no {host}; `scripts/setup --all` installs it")
    with Cluster(1, with_api=True) as cluster:
        address = (cluster.url().replace("127.0.0.1", "localhost") if is_remote
                   else cluster.nodes[0].socket_path)
        environment = {**os.environ, "PYTHONPATH": str(pathlib.Path(tenure.__file__).parents[1])}
        done = subprocess.run([sys.executable, PROGRAMS, program, address], env=environment,
                              capture_output=True, text=True, check=False)
        check(done.returncode == 0, f"exit {done.returncode}: {done.stderr[-2000:]}")
