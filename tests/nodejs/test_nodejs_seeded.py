"""The programs of seeded.mjs, against a real node."""
import pathlib
import random
import subprocess

import pytest

from harness import check
from http_examples import needs
from http_failover import cluster_with_http_ports


@pytest.mark.rounds(10, long=300)
@pytest.mark.parametrize("program", ["callers", "margin"])
def case_nodejs_seeded(program, rounds):
    needs("node")
    with cluster_with_http_ports(1) as (cluster, urls):
        done = subprocess.run(
            ["node", pathlib.Path(__file__).with_name("seeded.mjs"), program,
             str(random.getrandbits(32)), str(rounds), cluster.token_file(), urls[0]],
            stderr=subprocess.PIPE, text=True, check=False)
        check(done.returncode == 0, f"{program} has failed:\n{done.stderr}")
