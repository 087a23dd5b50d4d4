"""Clusters that form by --bootstrap-expect."""
import contextlib
import os
import shutil

from api import ApiError
from harness import Cluster, check, wait_until

OPTIONS = ["--reserve", "1MiB"]
LEASE = {"owner": "gateway-a", "ttl_ms": 600000}


def make_secret(cluster, name="secret"):
    path = os.path.join(cluster.folder, name)
    code, out, err = cluster.cli(cluster.nodes[0], "cluster", "secret", path)
    check(code == 0, f"cluster secret: exit {code}: {out}{err}")
    return path


def configure(node, listed, secret):
    addresses = ",".join(one.advertised or one.address for one in listed)
    node.options = ["--name", f"n{node.number}", "--bootstrap-expect", str(len(listed)),
                    "--join", addresses, "--bootstrap-secret-file", secret]


@contextlib.contextmanager
def voters(count=3, others=0):
    """Nodes that have the same line, and are not started."""
    with Cluster(count + others, options=OPTIONS, ready=False) as cluster:
        secret = make_secret(cluster)
        for node in cluster.nodes[:count]:
            configure(node, cluster.nodes[:count], secret)
        yield cluster


def empty(node):
    node.end()
    shutil.rmtree(node.data)
    os.mkdir(node.data)


def log_of(node):
    with open(node.log_path, encoding="utf-8") as log:
        return log.read()


def wait_formed(nodes):
    """Until these nodes, and no others, are the members and voters of one cluster."""
    def formed():
        seen = [node.status() for node in nodes]
        if not all(status and status["ready"] and status["role"] == "voter" for status in seen):
            return None
        with contextlib.suppress(ApiError), nodes[0].api() as api:
            seated = {member["id"] for member in api.members() if member["role"] != "none"}
            return seen if seated == {status["node_id"] for status in seen} else None
        return None
    seen = wait_until(formed, f"{len(nodes)} voters, and no other member", pause_s=0.05)
    check(len({status["cluster_id"] for status in seen}) == 1, f"two clusters: {seen}")
    return seen[0]["cluster_id"]


def take(node, key):
    with node.api() as api:
        return api.retry(lambda: api.take(key, **LEASE))["token"]


def expect_held(node, key, token):
    with node.api() as api:
        outcome = api.retry(lambda: api.renew(key, **LEASE))
    check(outcome["outcome"] == "RENEWED" and outcome["token"] == token, f"{key}: {outcome}")


def expect_waiting(cluster, node, *words):
    """Status, doctor and the log all say so, and nothing is stored."""
    def says(text):
        return all(word in text for word in words)
    wait_until(lambda: says((node.status() or {}).get("reason", "")), f"the status has {words}")
    code, out, _ = cluster.cli(node, "doctor")
    check(code == 1 and says(" ".join(out.split())), f"doctor lacks {words}: {out}")
    check("cluster init" not in " ".join(out.split()), f"doctor's advice does not apply: {out}")
    wait_until(lambda: any("event=bootstrap_waiting" in line and says(line)
                           for line in log_of(node).splitlines()), f"the log has {words}")
    check(not {"charter", "identity"} & set(os.listdir(node.data)), "it has stored a cluster")
