"""The command line as a person uses it: at a terminal, with names, typos and files of keys."""
import json
import os
import select
import subprocess

import pytest

from harness import Cluster, check, wait_until
from node_reports import unstarved_doctor
from terminal import at_terminal, expect


def case_cli_terminal():
    """Tables, colour and the question before a purge appear at a terminal, and only there."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]

        def show(*words, **how):
            return at_terminal(cluster, node, *words, **how)
        expect(show("list"), 0, "no matching leases")
        cluster.cli(node, "take", "\u7bb1", "--owner", "a b", "--ttl", "1h30m")
        cluster.cli(node, "take", "box", "--owner", "c", "--ttl", "1h", "--meta", "\x1b[2J")
        expect(show("list"), 0, r"\AKEY  STATE  OWNER  TOKEN +EXPIRES +TTL +HELD +META\n"
               r"box  own    c      \d+ +\S+ +1h +\S+ +\\x1b\[2J\n"
               r'\u7bb1   own    "a b"  \d+ +1h(29|30)m +1h30m +\S+\n\Z')
        expect(show("owner", "box", "free"), 0, r"^free  none$")
        expect(cluster.cli(node, "list"), 0, r"\Abox own token=\d+ ms_left=\d+ ttl_ms=3600000 ")
        check(len(json.loads(show("list", "--json")[1])["leases"]) == 2, "--json at a terminal")
        expect(show("status", "--all"), 0, r"^leases_own: 2$")
        expect(show("status"), 0, r"^Leases   2 held")
        expect(show("status"), 0, r"^Memory   0% of a budget of \d+ MiB; the largest namespace is ")
        for variables, coloured in (({"NO_COLOR": ""}, True), ({}, False),
                                    ({"NO_COLOR": "", "TERM": "dumb"}, False)):
            check(("\x1b" in show("status", **variables)[1]) == coloured, f"colour: {variables}")

        expect(show("purge", "--dry-run"), 0, r"\AWould end 2 leases in the namespace default")
        expect(cluster.cli(node, "purge", "--dry-run"), 0, r"\Awould_end=2\n\Z")
        for answer in ("\n", "n\n", "yy\n", "\x04"):
            expect(show("purge", typed=answer), 1, r"namespace default \(2 now\)\? \[y/N\]")
        expect(show("purge", typed="y\n"), 0, "Ended 2 leases")
        expect(show("purge", "--yes"), 0, r"\AEnded 0 leases")
        expect(cluster.cli(node, "purge"), 0, r"\Aended=0\n\Z")
        expect(cluster.cli(node, "cluster", "init"), 0, r"077; tenure cluster invite --uses 2 ")
        _, token, hint = cluster.cli(node, "cluster", "invite")
        check(len(token.split()) == 1 and "tenured --join-file" in hint, f"invite: {hint}")


@pytest.mark.quick
@pytest.mark.slow
def case_cli_single_voter():
    """`doctor` says on every node that they depend on one voter, and its advice works."""
    with Cluster(3, ready=False) as cluster:
        first, *others = cluster.nodes
        cluster.found("--voters", "1")
        cluster.wait_ready([first])
        expect(unstarved_doctor(cluster, first), 0, r"\ANothing is wrong\.\n\Z")
        for node in others:
            node.start(cluster.entrance(first))

        def await_doctor(start):
            def agrees(node):
                code, said, _ = unstarved_doctor(cluster, node)
                return code == 0 and said.startswith(start)
            wait_until(lambda: all(map(agrees, cluster.nodes)), f"doctor says {start}")

        await_doctor("note single_voter (members: 3)")
        expect(unstarved_doctor(cluster, first), 0, r"one failure stops.*\n.*cluster set voters 3`")
        expect(at_terminal(cluster, first, "doctor"), 0, r"^Nothing has failed, but see above")
        expect(cluster.cli(first, "cluster", "set", "voters", "3"), 0, "")
        await_doctor("Nothing is wrong.")


@pytest.mark.quick
@pytest.mark.slow
def case_cli_members():
    """The verdict on a new cluster and on one without a voter; members by name and by prefix."""
    with Cluster(3, ready=False) as cluster:
        for node, name in zip(cluster.nodes, ("node1", "node10", "node23")):
            node.command = lambda join, old=node.command, name=name: [*old(join), "--name", name]
        cluster.start()
        first, second, third = cluster.nodes
        wait_until(lambda: unstarved_doctor(cluster, first)[0] == 0, "a healthy cluster", 20)
        expect(unstarved_doctor(cluster, first), 0, r"\ANothing is wrong\.\n\Z")
        result = at_terminal(cluster, first, "status")
        expect(result, 0, r"\AHealthy: .* loss of 1 voter\.\n\nNode +node1 ")
        check(len(result[1].splitlines()) <= 12, f"a summary: {result}")
        expect(at_terminal(cluster, first, "members"), 0, r"^node1 +\w{16} +\S+ +\w+ +up .*self$")

        third_id = third.status()["node_id"]
        for word, node in (("node10", second), (third_id[:8], third), ("node1", first)):
            expect(cluster.cli(first, "cluster", "transfer", word), 0, "text: ")
            check(cluster.leader() is node, f"{word} leads")
        expect(at_terminal(cluster, first, "cluster", "transfer", "node1"), 0, r"\A(?!text: )\w")
        expect(cluster.cli(first, "cluster", "transfer", "node"), 2, "several members match")
        expect(cluster.cli(first, "cluster", "remove", "node2"), 2, "no member matches: node2")
        expect(at_terminal(cluster, third, "cluster", "leave", typed="n\n"), 1, "3 voters to 1")
        check(first.status()["voters"] == 3, "the node that did not confirm stays")

        third.kill()
        wait_until(lambda: first.status()["degraded"], "the loss is noticed", 20)
        expect(at_terminal(cluster, first, "status"), 0, r"\ADegraded: .*\nRun `tenure doctor`")
        expect(cluster.cli(first, "doctor"), 1, "2 of 3 voters .* If one more fails")


def case_cli_input():
    """Keys from standard input, durations, typos, and verbs without an owner."""
    with Cluster(1) as cluster:
        def run(*words, text=None):
            return cluster.cli(cluster.nodes[0], *words, text=text)
        expect(run("claim", "--stdin", "--owner", "o", "--ttl", "1.5m", text="\ufeffa\r\n\r\nb c"),
               0, r'\Aa GRANTED .*\n"b c" GRANTED .*\n\Z')
        expect(run("owner", "--stdin", text="a\n"), 0, "ttl_ms=90000 owner=o$")
        for text, why in (("", "no keys"), ("a\nb\0\n", "NUL"), ("a\n" * 10001, "more than 10000")):
            expect(run("release", "--stdin", "--owner", "o", text=text), 2, why)
        expect(run("release", "a", "--stdin", text="a\n"), 2, "no keys as arguments")
        for words, code in ((["renew", "a"], 1), (["heartbeat", "a"], 1), (["release", "a"], 1),
                            (["renew-all"], 0), (["release-all"], 0)):
            expect(run(*words), code, "no owner was given.* --owner")
        expect(run("count"), 0, r"\A2\n\Z")
        check(run("renew", "a", "--owner", "o")[2] == "", "no warning with an owner")

        expect(run("take", "a", "--ttl", "25h"), 2, r"--ttl must be in 10ms\.\.24h, got: 25h")
        expect(run("cluster", "invite", "--ttl", "31d"), 2, r"1s\.\.30d, got: 31d")
        expect(run("cluster", "set", "replace_after_ms", "1m30s", "origin_retention", "2h"), 0,
               "replace_after_ms: 90000\norigin_retention_ms: 7200000")
        for words, meant in ((["stauts"], "`tenure status`"), (["init"], "`tenure cluster init`"),
                             (["cluster", "memebrs"], "`tenure cluster members`"),
                             (["snapshot", "status"], "`tenure snapshot inspect`"),
                             (["take", "a", "--onwer=o"], "--owner")):
            expect(run(*words), 2, f"^Did you mean {meant}\\?$")
        expect(run("cluster", "join"), 2, "tenured --join TOKEN")
        expect(run("--endpoints", "host:7420", "status"), 2, "unknown option: --endpoints")


def case_cli_namespaces():
    """More namespaces than one page holds; one whose leases have ended is not listed."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        check(cluster.cli(node, "namespaces", "--json")[1] == '{"namespaces": []}\n', "none yet")
        names = [f"n{number:02}" for number in range(66)]
        for name in names:
            cluster.cli(node, "take", "k", "--namespace", name, "--ttl", "1h")
        cluster.cli(node, "claim", "x", "y", "--destroy", "--namespace", "n65", "--ttl", "1h")
        cluster.cli(node, "purge", "--namespace", names.pop(3))
        wanted = [{"namespace": name, "leases_own": 1, "leases_del": 2 if name == "n65" else 0}
                  for name in names]
        for words in ((), ("--stale",)):
            listed = cluster.cli_json(node, "namespaces", *words)[1]
            check(listed == {"namespaces": wanted}, f"{words}: {listed}")
        expect(cluster.cli(node, "namespaces"), 0, r"\An00 leases_own=1 leases_del=0\n")
        expect(at_terminal(cluster, node, "namespaces"), 0, r"^n65 +1 +2$")


def case_cli_all_namespaces():
    """list, count and watch with --all-namespaces, over more namespaces than one page holds."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]

        def listed(*words):
            reply = cluster.cli_json(node, "list", "-A", *words)[1]
            return [f"{one['namespace']}/{one['key']}" for one in reply["leases"]], reply["more"]
        check(listed() == ([], False), "none yet")
        expect(cluster.cli(node, "count", "-A"), 0, r"\A0\n\Z")
        expect(at_terminal(cluster, node, "list", "-A"), 0, "no matching leases in any namespace")
        sizes = {"big": 1001, **{f"n{number:02}": 2 for number in range(66)}}
        for ns, size in sizes.items():
            api.many("claim", [f"k/{n:04}" for n in range(size)], ns=ns, owner=ns, ttl_ms=3_600_000)
        names = [f"{ns}/k/{n:04}" for ns, size in sizes.items() for n in range(size)]
        check(listed() == listed("--stale") == (names, False), "all, in order")
        for limit in (1000, 567, 103):  # the last divides their number
            pages = [listed(f"--limit={limit}")]
            while pages[-1][1]:
                pages.append(listed(f"--limit={limit}", "--after", pages[-1][0][-1]))
            check([page for page, _ in pages] ==
                  [names[at:at + limit] for at in range(0, len(names), limit)], f"pages of {limit}")
        check(listed("--limit=2", "--after=n00/z") == (names[1003:1005], True), "a whole namespace")
        check(listed("--limit=2", "--owner=n07") == (names[1015:1017], False), "a filter")
        expect(cluster.cli(node, "count", "-A", "--prefix=k/0001"), 0, r"\A67\n\Z")
        expect(cluster.cli(node, "list", "-A", "--owner=n65"), 0, r"^k/0000 .*=n65 namespace=n65$")
        expect(cluster.cli(node, "list", "--namespace=n65"), 0, r"^k/0000 own .* owner=n65$")
        expect(at_terminal(cluster, node, "list", "-A", "--owner=n65", TENURE_NAMESPACE="big"), 0,
               r"\ANAMESPACE +KEY .*\nn65 +k/0000 +own")
        expect(cluster.cli(node, "list", "-A", "--namespace=big"), 2, "give either")
        for after in ("key", "/key", "n" * 65 + "/key", "BIG/key"):
            expect(cluster.cli(node, "list", "-A", "--after", after), 2, "must be")

        command = [cluster.program("tenure"), "watch", "-A", "--socket", node.socket_path]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
            try:
                wait_until(lambda: api.take("k", ns="late", owner="a", ttl_ms=3_600_000) and
                           select.select([watch.stdout], [], [], 0.1)[0], "a change is printed")
                check((line := watch.stdout.readline()).endswith("=a namespace=late\n"), line)
            finally:
                watch.terminate()


@pytest.mark.quick
@pytest.mark.slow
def case_cli_restore():
    """Save and restore show progress at a terminal only; a restore says what it ended."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        saved = os.path.join(cluster.folder, "saved")
        for part in "ab":
            keys = "".join(f"{part}{number}\n" for number in range(1250))
            expect(cluster.cli(node, "claim", "--stdin", "--ttl", "1h", "--meta", "m" * 1000,
                               text=keys), 0, "GRANTED")
        cluster.cli(node, "claim", "marker", "--destroy", "--ttl", "1h")
        check(cluster.cli(node, "snapshot", "save", saved)[2] == "", "no progress into a pipe")
        expect(at_terminal(cluster, node, "snapshot", "save", saved), 0,
               r"snapshot: +\d\d% of .*snapshot: 100% of [\d.]+ MiB\n")
        expect(at_terminal(cluster, node, "snapshot", "restore", saved, "--wait-for-holders=0s",
                           "--data", saved + "1"), 0,
               r"(?s)Restoring .*Leases kept, each for a full TTL: 2501\.")
        missing = os.path.join(cluster.folder, "missing", "file")
        for words in (("save", missing), ("inspect", missing),
                      ("restore", saved, "--wait-for-holders=0s", "--data", missing)):
            said = cluster.cli_json(node, "snapshot", *words)[1]
            check(said["error"]["code"] == "INVALID", f"{words}: {said}")
