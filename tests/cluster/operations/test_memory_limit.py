"""A node warns if the settings let its table outgrow the memory limit of its control group."""
import pathlib
import re
import subprocess

import pytest

from harness import Cluster, Skip, check, wait_until
from node_reports import metric, wait_for_problems

MIB = 1 << 20
V1 = "memory.limit_in_bytes"
# /proc/self/cgroup, the file with the lowest limit, and other files under /sys/fs/cgroup.
LAYOUTS = {
    "v2_container": ("0::/", "memory.max", {}),
    "v2_nested": ("0::/a/b/c", "a/memory.max",
                  {"a/b/memory.max": 4000 * MIB, "a/b/c/memory.max": "max", "c/memory.max": MIB}),
    "v1_container": ("4:memory:/docker/id\n0::/", f"memory/{V1}", {}),
    "v1_nested": ("5:cpu:/\n4:memory:/docker/id/a/b\n0::/", f"memory/a/{V1}",
                  {f"memory/{V1}": 4000 * MIB, f"memory/a/b/{V1}": 2 ** 63 - 4096}),
    "v1_joint": ("4:cpu,memory:/\n0::/", f"memory/{V1}", {}),
    "v1_joint_mount": ("5:name=memory:/b\n4:cpu,memory,pids:/a\n0::/", f"memory,pids,cpu/a/{V1}",
                       {f"memory,pids,cpu/{V1}": 4000 * MIB, f"memory,pids,cpu/b/{V1}": MIB}),
    "v1_one_mount": ("1:memory,cpu:/a", f"a/{V1}", {V1: 4000 * MIB}),
}


def show_limit(node, layout):
    """Shows the node a limit of 128 MiB, in a mount namespace. Returns the file with that limit."""
    groups, lowest, others = LAYOUTS[layout]
    tree = pathlib.Path(node.folder, "cgroup")
    for name, text in {"self": groups, lowest: 128 * MIB, **others}.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(f"{text}\n")
    script = ('mount --bind "$0" /sys/fs/cgroup && mount --bind "$0/self" /proc/$$/cgroup && '
              'exec "$@"')
    node.prefix = ["unshare", "--mount", "--", "sh", "-c", script, str(tree)]
    if subprocess.run([*node.prefix, "true"], capture_output=True, check=False).returncode:
        raise Skip("needs root, to mount")
    return tree / lowest


def wait_for_warning(node):
    return wait_until(lambda: node.status().get("warning_memory_limit"), "a warning", pause_s=0.1)


def wait_for_its_end(node):
    wait_until(lambda: metric(node, "warning_memory_limit") == 0, "no warning", pause_s=0.1)
    check(metric(node, "table_capacity") == 0, "the alert on the table's memory could still fire")


@pytest.mark.parametrize("layout", LAYOUTS)
def case_memory_limit_raised(layout):
    """The lowest limit counts, and the size that the warning names ends it without a restart."""
    with Cluster(1, ready=False) as cluster:
        [node] = cluster.nodes
        limit = show_limit(node, layout)
        cluster.start()
        warning = wait_for_warning(node)
        check("limit is 128 MiB" in warning, warning)
        limit.write_text(str(int(re.search(r"about (\d+) MiB", warning)[1]) * MIB))
        wait_for_its_end(node)


def case_memory_settings_lowered():
    """The log, doctor and a metric tell, the nodes stay ready, and the advice ends the warning."""
    with Cluster(ready=False) as cluster:
        for node in cluster.nodes:
            show_limit(node, "v2_container")
        cluster.start()
        for node in cluster.nodes:
            warning = wait_for_warning(node)
            wait_for_problems(cluster, node, ("memory_limit", warning))
            check(metric(node, "warning_memory_limit") == 1, "the metric")
            check(f" {metric(node, 'table_capacity'):.0f} together" in warning, "the capacity")
            code, _, error = cluster.cli(node, "status", "--ready", "--redundant", "--wait", "20s")
            check(code == 0, f"probes and the preStop hook would fail: {error}")
            wait_until(lambda: node.tail(1000).count(warning) == 1, "one line in the log")
        half = int(re.search(r"(\d+) together", warning)[1]) // 2
        for setting in ("leases_max", "tombstones_max"):
            code, _, error = cluster.cli(node, "cluster", "set", setting, str(half))
            check(code == 0, error)
        for node in cluster.nodes:
            wait_for_its_end(node)
