"""DeerFlow's plugin at the network port, with many turns under way while packets are dropped."""
import json
import os
import subprocess
import sys
import time

import pytest

from harness import check
from holders_bed import HANG_S, Bed
from hosts import CUT

GATEWAY = os.path.join(os.path.dirname(os.path.abspath(__file__)), "deerflow_gateway.py")
USERS, CUT_S = 69, 3
DIALS_MAX = 150


def play_round(bed, url):
    with subprocess.Popen([*bed.client_prefix, sys.executable, "-B", GATEWAY, url, str(USERS)],
                          env={**os.environ, "PYTHONPATH": f"{bed.source}/client/python"},
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as gateway:
        try:
            check(gateway.stdout.readline(), "the gateway has ended before the cut")
            time.sleep(1)
            bed.network.ways(bed.clients_host, bed.hosts.values(), lost_per_mille=CUT)
            time.sleep(CUT_S)
            bed.network.ways(bed.clients_host, bed.hosts.values())
            return json.loads(gateway.communicate("\n", HANG_S)[0])
        finally:
            gateway.kill()


@pytest.mark.own_core
@pytest.mark.rounds(1, long=20)
def case_deerflow_turns(rounds):
    """A cut that is shorter than the store's deadline fails no turn, and costs few dials."""
    with Bed() as bed:
        bed.start(3, 0, has_volumes=False, role="take")
        url = bed.cluster.url(token_file=bed.token_file)
        reports = [play_round(bed, url) for _ in range(rounds)]
    failures = [failure for report in reports for failure in report["failures"]]
    dials = max(report["dials"] for report in reports)
    figures = (f"{len(failures)} of {sum(report['turns'] for report in reports)} turns failed; "
               f"up to {dials} dials in a round; a turn waited up to "
               f"{max(report['longest_s'] for report in reports):.1f} s for the store")
    check(not failures and dials <= DIALS_MAX, "; ".join([figures, *failures[:3]]))
    return figures
