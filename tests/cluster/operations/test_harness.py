"""The harness itself: which `election` a case gets, and what a failure prints."""
import contextlib
import io
import re
import shutil
import time

import pytest

import harness
from harness import Cluster, check

pytestmark = pytest.mark.quick


def case_long_election_by_default():
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        check(node.process.args[-2:] == ["--election", "2s"], f"it runs {node.process.args}")
        with pytest.raises(harness.TestFailure, match="silence"):
            node.pause()


@pytest.mark.silence
def case_failure_prints_the_longest_pause():
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed), pytest.raises(harness.TestFailure, match="planted"):
        with Cluster(1) as cluster:
            node = cluster.nodes[0]
            command = node.process.args
            node.pause()
            time.sleep(0.8)
            node.resume()
            cluster.wait_ready()
            check(False, "planted")
    shutil.rmtree(cluster.folder)
    check("--election" not in command, f"it runs {command}")
    found = re.search(r"node 1: longest pause (\d+) ms", printed.getvalue())
    # An idle node means to sleep for up to 300 ms, which is no pause.
    check(found and int(found[1]) >= 490, f"the failure prints {printed.getvalue()}")
