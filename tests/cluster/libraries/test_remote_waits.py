"""A node takes 1 % of a remote caller's wait off the lease's first deadline. A holder whose grant
has too little time left claims again, and does not lose the lease.

A wait of 100 TTLs would take minutes, so the holders are paused while their grant is under way."""
import os
import signal
import subprocess
import sys
import time

import pytest

from harness import Cluster, check, wait_until
from node_reports import metric

PACKAGE = os.path.join(os.path.dirname(__file__), "../../../client/python")
# Prints the seconds that are left of the grant with which the block begins.
LOCK = """
import sys, tenure, time
with tenure.Client() as client, client.lock("k", ttl_ms=8000, fair=bool(sys.argv[1])) as lease:
    print((lease._core.grant.deadline_ns - time.clock_gettime_ns(time.CLOCK_BOOTTIME)) / 1e9)
"""


def run_with_late_grant(command, late_s):
    """Returns the exit code and all that the command has printed."""
    with Cluster(1, with_api=True) as cluster, cluster.nodes[0].api() as api:
        api.take("k", owner="other", ttl_ms=600_000)
        command = [cluster.program(word) if word == "tenure" else word for word in command]
        environment = {**os.environ, "TENURE_SOCKET": cluster.url(), "PYTHONPATH": PACKAGE}
        with subprocess.Popen(command, env=environment, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT) as holder:
            try:
                wait_until(lambda: metric(cluster.nodes[0], "waiting"), "the holder waits")
                holder.send_signal(signal.SIGSTOP)
                api.result("release", keys=[{"key": "k"}], owner="other")
                time.sleep(late_s)
                holder.send_signal(signal.SIGCONT)
                said = holder.communicate(timeout=60)[0]
            finally:
                holder.kill()
        return holder.returncode, said


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--fair"]], ids=["plain", "fair"])
def case_hold_claims_again_after_a_wait(options):
    code, said = run_with_late_grant(
        ["tenure", "hold", "k", "--ttl", "2s", *options, "--", "echo", "ran"], 2.2)
    check(code == 0 and "ran" in said and "LOST" not in said, f"hold ended with {code}: {said}")


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
@pytest.mark.parametrize("fair", ["", "fair"], ids=["plain", "fair"])
def case_lock_claims_again_after_a_wait(fair):
    code, said = run_with_late_grant([sys.executable, "-c", LOCK, fair], 5)
    check(code == 0 and float(said) > 4, f"the block began with too little time: {said}")
