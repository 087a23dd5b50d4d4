"""A caller whose CLOCK_BOOTTIME differs from its node's, as after `unshare --time`."""

import os
import subprocess
import sys

import pytest

from tenure import now_ns

PROGRAM = """
import sys, time, tenure
with tenure.Client(sys.argv[1], namespace=sys.argv[2]) as client, tenure.Keeper(client) as keeper:
    assert keeper.claim("box", ttl_ms=1500).ok
    time.sleep(1.6)
    assert keeper.holds("box") and client.shutdown(keeper) == 0
"""


@pytest.mark.parametrize("offset_s", [-100, 100_000])
@pytest.mark.slow
def test_calls_and_renewals_work(socket_path, ns, offset_s):
    offset_s = max(offset_s, -(now_ns() // 10**9) + 1)  # the clock cannot begin before zero
    prefix = ["unshare", "--time", "--fork", f"--boottime={offset_s}"]
    if subprocess.run([*prefix, "true"], capture_output=True).returncode != 0:
        pytest.skip("this user or kernel makes no time namespace")
    subprocess.run([*prefix, sys.executable, "-B", "-c", PROGRAM, socket_path, ns], check=True,
                   cwd=os.path.join(os.path.dirname(__file__), ".."))
