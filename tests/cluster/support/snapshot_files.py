"""Makes a node write snapshots, lists them, and waits for its warnings about them."""
import glob
import os

from harness import check, wait_until
from node_reports import metric

TTL_MS = 600000


def write_entries(node, count):
    with node.api() as api:
        for number in range(count):
            api.retry(lambda number=number: api.take(f"box-{number % 50}", owner="a",
                                                     ttl_ms=TTL_MS))


def snapshots_of(node):
    """The paths of the data files, oldest first."""
    paths = glob.glob(os.path.join(node.data, "raft", "snapshot-*[0-9]"))
    return sorted(paths, key=lambda path: [int(part) for part in path.split("-")[-3:]])


def log_of(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def expect_warning(cluster, node, name, words):
    """In the log, the metrics and the findings of doctor."""
    wait_until(lambda: words in log_of(node), f"the log says {words!r}", 10)
    wait_until(lambda: words in node.status().get(f"warning_{name}", ""), f"the warning {name}")
    check(metric(node, f"warning_{name}") == 1, f"the metric of {name}")
    code, out, _ = cluster.cli(node, "doctor")
    check(code == 1 and name in out and words in " ".join(out.split()), f"doctor: {code}: {out}")
