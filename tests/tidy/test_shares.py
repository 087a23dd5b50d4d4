"""CI's shares of the cluster cases, against what tests/README.md says of them.

This file is also a plugin of the pytest runs that it starts. Those runs execute no case.
"""
import json
import os
import pathlib
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick, pytest.mark.slow]
HERE = pathlib.Path(__file__).resolve().parent
SHARES = 24
IN_NO_SHARE = {"quick", "engine", "own_core", "long_only"}
TIME_LIMIT_S = 300
COMMIT = "67d1751e" * 5

claimed = []


def pytest_itemcollected(item):
    timeout = item.get_closest_marker("timeout")
    is_long = timeout and not 0 < timeout.args[0] <= TIME_LIMIT_S  # 0 is no limit
    if not is_long and IN_NO_SHARE.isdisjoint(mark.name for mark in item.iter_markers()):
        claimed.append(item.nodeid)


def pytest_collection_finish(session):
    """Selects each share from one collection, because a collection takes seconds."""
    config, shares = session.config, []
    if not config.option.collectonly:
        return
    for config.option.share in range(SHARES):
        items = list(session.items)
        config.hook.pytest_collection_modifyitems(session=session, config=config, items=items)
        shares.append([item.nodeid for item in items])
    print("\nshares:", json.dumps({"claimed": claimed, "shares": shares}))


def pytest_runtest_protocol(item):
    """Passes the case without running it."""
    report = pytest.TestReport(item.nodeid, item.location, {}, "passed", None, "call")
    item.ihook.pytest_runtest_logreport(report=report)
    return True


def lines_after(prefix, *options):
    done = subprocess.run([sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider",
                           "-p", "test_shares", *options, "tests/cluster"],
                          cwd=HERE.parents[1], env={**os.environ, "PYTHONPATH": str(HERE)},
                          capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr
    return [line.removeprefix(prefix) for line in done.stdout.splitlines()
            if line.startswith(prefix)]


def test_each_case_is_in_one_share_which_workers_run_whole():
    found = json.loads(*lines_after("shares:", "--collect-only"))
    shares = found["shares"]
    assert all(shares), "pytest fails if a share is empty"
    assert sorted(case for share in shares for case in share) == sorted(found["claimed"])

    passed = lines_after("PASSED ", "-rp", "-n", "2", "--dist", "loadgroup", "--share", COMMIT)
    names = [name.removesuffix("@browser") for name in passed]  # xdist adds a case's group
    assert sorted(names) == sorted(shares[int(COMMIT, 16) % SHARES])
