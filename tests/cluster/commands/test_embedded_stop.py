"""Gateways with an embedded node keep their quorum while they stop together."""
import contextlib
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import Cluster, Node, check_time, wait_until
from run_command import Run, shell

# After SIGTERM it needs $1 seconds, and then a quorum to tear its sandbox down.
COMMAND = """
trap 'sleep $1; exec tenure teardown box-$$ --wait 5s -- echo torn down' TERM
sleep 1000 &
echo started
wait
"""


@contextlib.contextmanager
def fleet(*settings: dict[str, int]) -> Iterator[list[Node]]:
    """One `embedded_gateway` for each set of its environment variables."""
    with Cluster(len(settings), ready=False, program="embedded_gateway") as cluster:
        for node, variables in zip(cluster.nodes, settings):
            node.environment = os.environ | {name: str(value) for name, value in variables.items()}
        cluster.start()
        wait_until(lambda: all("started" in node.tail() for node in cluster.nodes), "the start")
        yield cluster.nodes


def stop_together(nodes: list[Node]) -> None:
    for node in nodes:
        node.process.terminate()
    assert [node.process.wait(120) for node in nodes] == [0] * len(nodes)


def torn_down(node: Node) -> int:
    return Path(node.log_path).read_text("utf-8").count("torn down")


def announcements(node: Node) -> str:
    return node.cluster.cli(node, "list", "--namespace", "tenure.run")[1]


def seconds_to_stop(node: Node) -> float:
    began_s = time.monotonic()
    assert node.stop(20) == 0
    return round(time.monotonic() - began_s, 2)


@pytest.mark.quick
@pytest.mark.silence
@pytest.mark.slow
def case_embedded_joint_stop():
    """Programs that announce nothing themselves leave no sandbox, even if some have no client."""
    for counts in ([1, 1, 8], [0, 0, 8]):
        with fleet(*({"SANDBOXES": count, "STOP_MS": 500} for count in counts)) as nodes:
            stop_together(nodes)
            assert [torn_down(node) for node in nodes] == counts


@pytest.mark.slow
def case_embedded_announced_stop():
    """Voters stay for a gateway that drains its turns for longer than an announcement's TTL."""
    with fleet({}, {}, {"SANDBOXES": 1, "DRAIN_MS": 8000}) as nodes:
        stop_together(nodes)
        assert torn_down(nodes[2]) == 1


@pytest.mark.silence
@pytest.mark.slow
def case_embedded_stop_beside_run():
    """Embedded voters stay for `tenure run`, and its voters stay for an embedded node."""
    for delays_s, stop_ms in (([4], 0), ([0, 0], 2000)):
        with fleet({}, {}, {"SANDBOXES": 2, "STOP_MS": stop_ms}) as nodes:
            runs = []
            for node, delay_s in zip(nodes, delays_s):
                node.stop()
                runs.append(Run(node, shell(COMMAND, delay_s)))
                runs[-1].prints("started")
            stop_together(nodes)
            assert torn_down(nodes[2]) == 2
            assert all("torn down" in run.out.read_text() for run in runs)


@pytest.mark.slow
@pytest.mark.time_bound
def case_embedded_rollout():
    """Gateways that stop in turn wait for nobody, not even for one that has shut a client down and
    runs on. The last one has no quorum."""
    with fleet({}, {"SANDBOXES": 1}, {"SANDBOXES": 1, "STOP_MS": 500}) as nodes:
        nodes[2].process.send_signal(signal.SIGUSR1)
        wait_until(lambda: announcements(nodes[0]), "the shutdown is announced")
        wait_until(lambda: not announcements(nodes[0]), "the announcement expires", 15)
        times_s = [seconds_to_stop(node) for node in nodes]
        check_time(max(times_s[:2]) < 3 and times_s[2] < 9, f"the stops take {times_s} s")
        return f"the stops take {times_s} s"
