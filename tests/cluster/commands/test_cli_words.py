"""What the command line tells a person: suggestions, what it waits for, and what it has done."""
import os
import pty
import re
import select
import subprocess

import pytest

from harness import READY_DEADLINE_S, Cluster, check
from terminal import IGNORABLE, at_terminal, expect

DESTROYING = (r"mean .*(take|release|teardown|purge|leave|remove|replace|revoke|recover|rotate|"
              r"restore|--force|--destroy|--stop|--yes)")


def case_cli_suggestions():
    """A word with another meaning never leads to a command or an option that destroys."""
    with Cluster(1, ready=False) as cluster:
        def run(line):
            return cluster.cli(cluster.nodes[0], *line.split())
        expect(run("leader"), 2, "`tenure status` shows the cluster's leader")
        for line, meant in (("queues", "describe"), ("cluster leader", "status"), ("lease", "list"),
                            ("replica", "members"), ("leave", "cluster leave"),
                            ("cluster laeve", "cluster leave"), ("relase", "release"),
                            ("del", "release")):
            expect(run(line), 2, f"^Did you mean `tenure {meant}`")
        for word in ("leaders lead learn least leases remote rename reload releases restart rest "
                     "resolve reserve recovery cover replay replicate invoke prune merge pause "
                     "make task stake unblock tear rotation").split():
            for line in (word, f"cluster {word}"):
                check(not re.search(DESTROYING, run(line)[2]), f"{line}: {run(line)[2]}")
        for line in ("cluster remove a --source", "cluster dev 1 --step", "purge --yet"):
            check(not re.search(DESTROYING, run(line)[2]), f"{line}: {run(line)[2]}")


def expect_notice(command, words):
    """Runs a command at a terminal until it has said that it waits for that."""
    ours, theirs = pty.openpty()
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs) as process:
        try:
            shown = b""
            while f"tenure: waiting for {words}".encode() not in shown:
                check(select.select([ours], [], [], READY_DEADLINE_S)[0], f"{command}: {shown}")
                shown += os.read(ours, 65536)
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


@pytest.mark.silence
def case_cli_waiting():
    """Whatever waits says so at a terminal, and not into a pipe."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        tenure = [cluster.program("tenure"), "--socket", node.socket_path]
        cluster.cli(node, "take", "k", "--owner", "a", "--ttl", "1h")
        expect_notice([*tenure, "claim", "k", "--wait", "1m"], "the key")
        expect_notice([*tenure, "hold", "k", "--", "true"], "the key to become free")
        expect_notice([*tenure, "watch"], "changes")
        expect_notice([*tenure, "owner", "--stdin"], "keys")
        check(cluster.cli(node, "claim", "k", "--wait", "1.5s")[2] == "", "a notice in a pipe")
        node.pause()
        expect_notice([*tenure, "count", "--deadline", "1m"], "the node's answer")
        node.kill()
        expect_notice([*tenure, "count", "--deadline", "1m"],
                      f"a node to listen on {node.socket_path}")


def case_cli_reports():
    """At a terminal a command says what it did, with names and dates. Pipes keep their text."""
    with Cluster(1, options=["--name", "alpha", "--reserve", "1MiB"], ready=False) as cluster:
        node = cluster.nodes[0]

        def show(*words):
            return at_terminal(cluster, node, *words, TZ="UTC")
        node.start()
        expect(show("cluster", "init", "--deadline", "1m"), 0,
               r"\Aalpha has created the cluster \w{32}, ")
        cluster.wait_ready()
        expect(show("cluster", "init"), 0, r"\Aalpha already belongs .*nothing was changed")
        expect(cluster.cli(node, "cluster", "init"), 0, r"^cluster_id: \w{32}$")
        expect(show("cluster", "transfer", "alpha"), 0, r"\Aalpha leads")
        expect(cluster.cli(node, "cluster", "transfer", "alpha"), 0, r"\Atext: \w{16} leads")
        expect(show("cluster", "invites"), 0, "no join tokens")
        cluster.entrance(node, uses=2)
        cluster.cli(node, "cluster", "invite", "--ephemeral")
        expect(show("cluster", "invites"), 0, r"^\w{16} +2 nodes +\d{4}-\d\d-\d\d [\d:]{8} UTC$")
        expect(show("cluster", "invites"), 0, r"^\w{16} +ephemeral nodes +never$")
        expect(cluster.cli(node, "cluster", "invites"), 0, r" \d{10}\b")
        expect(show("cluster", "rotate-keys", "--deadline", "1m"), 0, r"\AReplaced the gossip key")
        expect(show("cluster", "set", "replace_after", "90s"), 0, r"90000 \(1m30s\)$")

        keys = [f"a{character}b" for character in IGNORABLE]
        cluster.cli(node, "claim", *keys, "--ttl", "1h")
        for result in (show("list"), show("claim", *keys)):
            check(result[1].isascii() and len(result[1].splitlines()) >= len(keys), f"{result}")
        expect(cluster.cli(node, "list"), 0, "^a\ufe0fb own ")

        folder = os.path.join(cluster.folder, "it's")
        try:
            _, text = show("cluster", "dev", "1", "--dir", folder)
            line = re.search("export .*", text)[0]
            done = subprocess.run(["sh", "-c", f'{line}; "$0" count', cluster.program("tenure")],
                                  capture_output=True, text=True, timeout=60, check=False)
            check(done.stdout == "0\n", f"{line}: {done}")
        finally:
            show("cluster", "dev", "--stop", "--dir", folder)
