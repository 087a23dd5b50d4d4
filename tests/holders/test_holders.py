"""The table: each path with each fault. README.md says what a cell checks."""
import itertools
import os
import time

import pytest

import clients
from holders_bed import HANG_S, Bed
from faults import FAULTS, OUTAGES, SLOWDOWNS
from paths import PATHS
from holders_trial import Trial

EVERY_PATH = ("socket", "list", "moving", "silent", "roundrobin", "leastconn", "source", "manual")
EVERY_FAULT = ("killed", "restarted", "frozen", "cut", "unreachable", "leader_dies", "rotated")
MEANINGLESS = {
    ("socket", "unreachable"): "no network lies between a client and its socket",
    ("socket", "rotated"): "a socket's path names no token; socket_token-rotated has one",
}
MORE = [
    ("socket_token", "rotated"), ("socket_token", "restarted_rotated"),
    ("list", "restarted_rotated"),
    # Where a client can move to another node, it does not matter how soon a killed one returns.
    ("socket", "crashed"), ("source", "crashed"),
    # The clients reach no node, so each must give its lease up by its own clock.
    ("list", "isolated"),
    # A node whose disk pauses goes on serving, so no client has to move.
    ("socket", "disk_paused"), ("source", "disk_paused"), ("socket", "leading_disk_paused"),
    ("socket", "two_disks_paused"), ("list", "all_disks_paused"),
    # The nodes are slow, and none has failed.
    *itertools.product(("socket", "list"), SLOWDOWNS),
    # Elsewhere the victim is a follower.
    *(("list", f"leading_{fault}") for fault in ("killed", "restarted", "frozen", "cut")),
]
QUICK = [("socket", "restarted"), ("list", "frozen"), ("list", "isolated")]
# While the outage lasts, every client searches behind the balancer for another node. That doubles a
# cell's processor time, so one worker runs these cells, one after the other. They have no
# lease to save, so from the fault on they also give way to the cells beside them.
SEARCHING = [("source", fault) for fault in OUTAGES]
MARKS = {**dict.fromkeys(QUICK, pytest.mark.quick),
         **dict.fromkeys(SEARCHING, pytest.mark.xdist_group("searching"))}


def marks_of(cell):
    """Only the examples over HTTP have a bound on a time."""
    marks = [MARKS[cell]] if cell in MARKS else []
    return [*marks, pytest.mark.time_bound] if PATHS[cell[0]].has_http else marks


CELLS = [pytest.param(*cell, marks=marks_of(cell))
         for cell in [*itertools.product(EVERY_PATH, EVERY_FAULT), *MORE]
         if cell not in MEANINGLESS]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("path_name, fault_name", CELLS)
def case_holders(path_name, fault_name, pytestconfig):
    fault, path_class = fault_name.removeprefix("leading_"), PATHS[path_name]
    with Bed() as bed:
        bed.start(path_class.node_count, path_class.spare_count, has_volumes="disk" in fault)
        path = path_class(bed)
        with path.steering():
            examples = list(clients.examples(bed)) if path.has_http else []
            is_quick = pytestconfig.getoption("rounds") == "quick"
            is_cut_off = fault == "isolated" or path.is_pinned and fault in OUTAGES
            libraries = list(clients.libraries(bed, path.address(), is_quick))
            libraries += clients.node_library(bed, path.http_hosts()) if path.has_http else []
            trial = Trial(bed, libraries, examples, is_promised=not is_cut_off)
            trial.line_up()
        path.disturb(trial.watch)
        if fault == fault_name:
            bed.let_follow()
        else:
            bed.let_lead(bed.victim)
        trial.await_renewals()
        if (path_name, fault_name) in SEARCHING:
            os.setpriority(os.PRIO_PGRP, 0, 5)  # A case has a process group of its own.
        with FAULTS[fault](bed, path, trial.watch):
            trial.outlast()
            trial.await_notices()
            told = sum(bool(hold.loss) for hold in trial.holds)
            if fault in SLOWDOWNS:
                trial.admit_first_waiters()
            else:
                trial.hand_over(trial.promised)
        path.heal()
        bed.cluster.wait_ready(deadline_s=HANG_S)
        trial.hand_over(trial.queues)
        trial.check_order()
        trial.check_nothing_left()
        trial.conclude()
    return (f"{sum(bool(hold.token) for hold in trial.holds)} of {len(trial.holds)} entered; "
            f"{told} were told of a loss; "
            f"done {time.monotonic() - trial.fault_s:.1f} s after the fault; "
            f"a process waited {trial.starvation.worst_s:.1f} s of 10 for a processor")
