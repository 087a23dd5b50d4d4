"""What a node reports: its metrics, its view of the members, and the findings of `doctor`."""
import contextlib
import os
import pathlib
import time
from typing import Any

from harness import Cluster, Node, Skip, wait_until

STALL_S = 0.3  # the shortest that a node reports as starvation


def states(node):
    """What that node says of each member, by id; nothing while it does not answer."""
    if not node.status():
        return {}
    with node.api() as api:
        return {member["id"]: member["state"] for member in api.members()}


def id_of(node):
    return node.status()["node_id"]


def wait_state(nodes, node_id, state, deadline_s=20):
    """How many seconds it took until all of these nodes show that member so."""
    began_s = time.monotonic()
    wait_until(lambda: all(states(node).get(node_id) == state for node in nodes),
               f"{node_id} is {state}", deadline_s)
    return time.monotonic() - began_s


def lines_of(node, event):
    with open(node.log_path, encoding="utf-8") as log:
        return [line for line in log if f"event={event} " in line]


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][f"tenure_{name}"]


def longest_wait_s() -> float:
    """The most that a node of this case has waited for a processor, by the kernel's counters. The
    nodes of the manual are not its children, so their environment tells whose they are."""
    mark = f"PYTEST_CURRENT_TEST={os.environ.get('PYTEST_CURRENT_TEST')}".encode()
    waits_ns = [0]
    for folder in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if ((folder / "comm").read_text() == "tenured\n" and
                    mark in (folder / "environ").read_bytes().split(b"\0")):
                waits_ns.append(int((folder / "schedstat").read_text().split()[1]))
    return max(waits_ns) / 1e9


def skip_if_starved(said: str) -> None:
    """For a case that needs a healthy cluster. `said` is the output of `doctor`, which reports for
    an hour that a busy machine has starved the node. It may be wrong, so the kernel must agree."""
    if "This node repeatedly stood still" in said and longest_wait_s() >= STALL_S:
        raise Skip("this machine has starved a node, so `doctor` cannot find it healthy")


def unstarved_doctor(cluster: Cluster, node: Node) -> tuple[int, str, str]:
    result = cluster.cli(node, "doctor")
    skip_if_starved(result[1])
    return result


def wait_for_problems(cluster, node, *expected):
    """Waits until doctor has exactly these problems, each a name and the words of its description.
    Returns the advice of each by name. `starved` does not count, since a busy machine causes it."""
    found = []

    def matches():
        if not node.status():
            return False
        found[:] = [finding for finding in cluster.cli_json(node, "doctor")[1]["findings"]
                    if finding["problem"] and finding["name"] != "starved"]
        return len(found) == len(expected) and all(
            finding["name"] == name and all(word in finding["what"] for word in words)
            for finding, (name, *words) in zip(found, expected))
    try:
        wait_until(matches, f"doctor on node {node.number} finds {expected}", 40, pause_s=0.1)
    finally:
        if not matches():
            print(f"    doctor says {found}")
    return {finding["name"]: finding["advice"] for finding in found}


def findings(cluster: Cluster, node: Node) -> dict[str, Any]:
    return {found["name"]: found for found in cluster.cli_json(node, "doctor")[1]["findings"]}
