"""The option format_max holds the format down, and every node tells the true format."""
import subprocess

from access_bed import logged
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Node, check, wait_until
from http_api import HTTP, HttpApi
from node_reports import findings


def wait_for_field(cluster: Cluster, name: str, value: int) -> None:
    wait_until(lambda: all(node.status()[name] == value for node in cluster.nodes),
               f"{name} is {value} at every node")


def restart_with(cluster: Cluster, node: Node, *options: str) -> None:
    node.stop()
    node.options = [*options]
    cluster.restart(node)


def write_over_http(node: Node, token_file: str) -> None:
    with HttpApi(node, token_file) as api:
        wait_until(lambda: api.get("count").status == 200, "the node has the token")
        for verb in ("claim", "renew"):
            reply = api.post(verb, key="job", owner="a", ttl_ms=600_000, timeout_ms=30_000)
            check(reply.status == 200, f"{verb}: {reply.status} {reply.body}")


def case_format_max() -> None:
    """One voter holds the format until its option is removed. Then each node logs the rise."""
    cluster = Cluster(3, options=HTTP)
    holder = cluster.nodes[2]
    holder.options = ["--name", "holder", "--format-max", "4"]
    with cluster:
        token_file = cluster.token_file()
        sidecar = Sidecar(cluster, invite(cluster, cluster.leader()))
        sidecar.join()
        for node in cluster.nodes[:3]:
            write_over_http(node, token_file)
        wait_for_field(cluster, "format_common", 4)
        wait_for_field(cluster, "format", 4)
        for node in cluster.nodes:
            held = findings(cluster, node)["format_held"]
            check(not held["problem"] and held["what"].endswith("concerns: holder."), f"{held}")
            off = held["format_kept_off"]
            check("over HTTP (format 5)" in off and "format 4" not in off, off)

        restart_with(cluster, holder, "--name", "holder")
        wait_until(lambda: all(node.status()["format_common"] > 4 for node in cluster.nodes),
                   "the format is free")
        write_over_http(cluster.leader(), token_file)
        risen = cluster.leader().status()["format"]
        check(risen > 4, f"the format is {risen}")
        wait_for_field(cluster, "format", risen)
        for node in cluster.nodes:
            check("format_held" not in findings(cluster, node), "the note stays")
            wait_until(lambda: f"format={risen} " in "".join(logged(node, "format_raised")),
                       f"node {node.number} logs the rise")
        rises = logged(holder, "format_raised")
        restart_with(cluster, holder, "--name", "holder")
        check(logged(holder, "format_raised") == rises, "a restart logs old rises again")


def case_format_max_passed() -> None:
    """A value below the stored format is reported, and takes nothing away that is in use."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        cluster.token_file()
        check(cluster.cli(node, "access", "mode", "enforce")[0] == 0, "the rules are enforced")
        sidecar = Sidecar(cluster, invite(cluster, node))
        sidecar.options += ["--format-max", "1"]
        sidecar.join()
        restart_with(cluster, node, "--format-max", "2")
        wait_for_field(cluster, "format_common", 4)
        for each, limit in ((node, 2), (sidecar, 1)):
            found = findings(cluster, each)["format_max_passed"]
            check(found["what"] == f"format_max is {limit}, but the cluster already has format 4.",
                  f"{found}")
            check(bool(logged(each, "format_max_passed")), "the log has it")
        check(cluster.cli(node, "access", "bind", "tests", "--uid", "0")[0] == 0, "a new binding")
        for value in ("99", "-1", "five"):
            ended = subprocess.run([cluster.program("tenured"), "--check-config", "--format-max",
                                    value], capture_output=True, text=True, check=False)
            check(ended.returncode == 2 and "a format that this release knows" in ended.stderr,
                  f"{value}: {ended.returncode} {ended.stderr}")
