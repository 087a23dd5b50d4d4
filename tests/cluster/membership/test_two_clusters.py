"""Emptied, restored and foreign disks never make a second cluster that grants unnoticed."""
import glob
import os
import shutil
import subprocess

from ephemeral_nodes import Sidecar, invite
from forming import (OPTIONS, configure, empty, expect_held, expect_waiting, make_secret, take,
                     voters, wait_formed)
from harness import Cluster, check, wait_until
from hosts import with_file
from rival_clusters import (CALLS, expect_fenced, expect_reported, grow_from_one, restore_on,
                            status_of)


def case_emptied_founder():
    """It waits while a voter calls it, with or without a leader, and can join by token."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        first, second, third = cluster.nodes
        cluster_id, _ = grow_from_one(cluster)
        token = take(second, "box")
        third.kill()
        empty(first)
        first.start()
        expect_waiting(cluster, first, cluster_id, CALLS)
        cluster.restart(third)
        expect_waiting(cluster, first, cluster_id, CALLS)
        first.kill()
        first.options = []
        first.start(join=cluster.entrance(second))
        cluster.wait_ready([first])
        expect_held(first, "box", token)


def case_emptied_founder_unheard():
    """While all members are down it bootstraps. Later both clusters report it, and both serve."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        first, *others = cluster.nodes
        cluster_id, _ = grow_from_one(cluster)
        for node in others:
            node.kill()
        empty(first)
        first.start()
        check(wait_formed([first]) != cluster_id, "it has its old cluster")
        for node in others:
            node.start()
        expect_reported(cluster, first, cluster_id)
        for node in others:
            expect_reported(cluster, node, first.address)
        take(first, "claims prove nothing, and so stop nothing")
        take(others[0], "nor does a foreign certificate")


def case_emptied_founder_moved():
    """Members that have a leader, and were restarted, find it at the new address of its name."""
    with Cluster(3, options=OPTIONS, ready=False) as cluster:
        first, *others = cluster.nodes
        hosts = os.path.join(cluster.folder, "hosts")
        write_text(hosts, "127.0.0.1 founder\n")
        prefix = with_file("/etc/hosts", hosts)
        for node in cluster.nodes:
            node.prefix = prefix
        first.advertised = f"founder:{first.port}"
        cluster_id, token = grow_from_one(cluster)
        empty(first)
        for node in others:
            node.kill()
            node.start(join=token)
        cluster.wait_ready(others)
        first.host = "127.0.0.2"
        write_text(hosts, "127.0.0.2 founder\n")
        first.start()
        expect_waiting(cluster, first, cluster_id, CALLS)


def write_text(path, text):
    with open(path, "w", encoding="ascii") as file:
        file.write(text)


def case_emptied_beside_sidecar():
    """A sidecar that outlives its only voter does not keep that from forming a new cluster."""
    with voters(1) as cluster:
        first = cluster.nodes[0]
        first.start()
        cluster_id = wait_formed([first])
        Sidecar(cluster, invite(cluster, first)).join()
        empty(first)
        first.start()
        check(wait_formed([first]) != cluster_id, "it has its old cluster")
        check(not status_of(first, "warning_two_clusters"), "a sidecar counts as a cluster")


def case_emptied_init():
    """`cluster init` on an emptied member is refused, with TLS and in plaintext. So is a bootstrap
    with TLS beside members that still use plaintext."""
    for tls in (True, False):
        with Cluster(3, options=OPTIONS, tls=tls) as cluster:
            first = cluster.nodes[0]
            empty(first)
            first.start()
            wait_until(lambda node=first: "event=claimed" in node.tail(), "a member calls")
            code, out, err = cluster.cli(first, "cluster", "init")
            check(code != 0 and CALLS in " ".join(err.split()), f"exit {code}: {out}{err}")
            if not tls:
                first.kill()
                cluster.options = OPTIONS
                configure(first, [first], make_secret(cluster))
                first.start()
                expect_waiting(cluster, first, CALLS)


def case_restored_everywhere():
    """None of three restored nodes grants; with two of them emptied the third goes on."""
    with voters() as cluster:
        first, *others = cluster.nodes
        for node in cluster.nodes:
            node.advertised = f"localhost:{node.port}"
        for node in cluster.nodes:
            configure(node, cluster.nodes, node.options[-1])
        restore_on(cluster, cluster.nodes)
        cluster.restart(first)
        kept = status_of(first, "cluster_id")
        for node in others:
            node.start()
            wait_until(node.status, "it answers")
            check(not node.is_ready(), "it is ready before it has asked the others")
        for node in cluster.nodes:
            expect_fenced(cluster, node)
        for node in others:
            empty(node)
        for node in others:
            node.start()
        check(wait_formed(cluster.nodes) == kept, "another cluster")
        take(first, "again")


def case_restored_on_one():
    """One wrong node stops itself, and not the other two."""
    with voters() as cluster:
        first, *others = cluster.nodes
        restore_on(cluster, [first])
        first.start()
        expect_fenced(cluster, first)
        for node in others:
            expect_reported(cluster, node, first.address)
            take(node, f"key-{node.number}")


def case_restored_on_two():
    """The empty third node joins neither; once it has joined one, the other cannot stop that."""
    with voters() as cluster:
        first, second, third = cluster.nodes
        restore_on(cluster, [first, second])
        empty(third)
        for node in (first, second):
            node.start()
        for node in (first, second):
            expect_fenced(cluster, node)
        third.start()
        expect_waiting(cluster, third, "waiting for one cluster")
        second.kill()
        cluster.wait_ready([first, third])
        second.start()
        expect_fenced(cluster, second)
        expect_reported(cluster, first, second.address)
        take(first, "with a majority of the list")


def copy_files(source, target, patterns):
    for pattern in patterns:
        paths = glob.glob(pattern, root_dir=source)
        check(paths, f"{source} has no {pattern}")
        for path in paths:
            shutil.copy(os.path.join(source, path), os.path.join(target, path))


def case_foreign_files():
    """A log or a watermark of another node is refused; the node's own files still open."""
    with Cluster(3, options=OPTIONS) as cluster:
        node, neighbour, _ = cluster.nodes
        token = take(node, "box")
        for one in (node, neighbour):
            expect_held(one, "box", token)
        for one in (node, neighbour):
            check(one.stop() == 0, "it stops in order")
        own = node.data + ".own"
        shutil.copytree(node.data, own)
        for replaces, patterns in ((True, ["raft/*", "watermark"]), (True, ["raft/*"]),
                                   (False, ["raft/*"]), (False, ["watermark"]),
                                   (False, ["raft/0*", "watermark"]),
                                   (True, ["raft/0*", "raft/metadata*"])):
            if replaces:
                shutil.rmtree(os.path.join(node.data, "raft"))
                os.mkdir(os.path.join(node.data, "raft"))
            copy_files(neighbour.data, node.data, patterns)
            node.start()
            try:
                code = node.process.wait(20)
            except subprocess.TimeoutExpired:
                code = None
            check(code == 3 and "another node" in node.tail(1), f"{patterns}: exit {code}")
            node.end()
            shutil.rmtree(node.data)
            shutil.copytree(own, node.data)
        for path in glob.glob(f"{node.data}/**/owner-*", recursive=True):
            os.remove(path)  # as an earlier release leaves the directory
        cluster.restart(node)
        expect_held(node, "box", token)
