"""What `describe` with `why` gathers from the members, and what the log keeps of it."""
import contextlib
import os
import socket
import subprocess
import time

import pytest

from harness import Cluster, check, check_time, wait_until
from http_api import HttpApi
from redis_port import Wire, await_port, redis_cluster
from why_answers import LONG, add_sidecar, ask, columns, noted, why, with_names

WAIT = {"wait_ms": 50_000, "deadline_ms": 55_000, **LONG}


def logged(nodes, *words):
    lines = []
    for node in nodes:
        with open(node.log_path, encoding="ascii") as log:
            lines += [line for line in log if all(word in line for word in words)]
    return lines


def case_why_names_everybody_at_any_node():
    cluster = with_names(Cluster(3, ["--http", "127.0.0.1:0"], with_api=True))
    with cluster, contextlib.ExitStack() as stack:
        sidecar, other_sidecar = add_sidecar(cluster), add_sidecar(cluster)
        token, nodes = cluster.token_file(), cluster.nodes
        ask(sidecar, "claim", key="k", owner="holder", **LONG)
        plain = stack.enter_context(other_sidecar.api())
        plain.send("claim", key="k", owner="plain", **WAIT)
        fair = stack.enter_context(nodes[1].remote(token))
        fair.result("hello", client_host="web\x1b[2J", client_pid=7, client_program="é" * 99)
        fair.send("acquire", key="k", owner="fair", **WAIT)
        web = stack.enter_context(HttpApi(nodes[2], token, tls=False))
        web.send_post("claim", key="k", owner="web", wait_ms=50_000, **LONG)
        wait_until(lambda: len(why(nodes[0], "k")["contenders"]) == 3, "three wait")
        me = (socket.gethostname(), os.getpid())
        for node in nodes:
            answer = why(node, "k")
            check(columns(answer["callers"], "owner", "node", "host", "pid") ==
                  [("holder", "n4", *me)] and answer["waiting"] == 1, answer)
            waiters = columns(answer["contenders"], "owner", "node", "port", "host", "pid",
                              "principal")
            check(sorted(waiters) == [("fair", "n2", "network", "web", 7, "tests"),
                                      ("plain", "n5", "socket", *me, None),
                                      ("web", "n3", "http", None, None, "tests")], waiters)
            check(("é" * 16,) in columns(answer["contenders"], "program"), answer)
        wait_until(lambda: sorted(columns(ask(sidecar, "queues", why=True)["contenders"], "owner"))
                   == [("plain",), ("web",)], "the waiters without a ticket are listed")
        check(not why(sidecar, "k", ns="other")["contenders"], "another namespace shows them")
        check("notes" not in ask(sidecar, "describe", key="k"), "rows that nobody asked for")
        with nodes[0].remote(cluster.token_file("guest", "read", "other")) as guest:
            check(guest.call("describe", key="k", why=True).error.code == "DENIED", "a guest reads")
        stack.close()
        wait_until(lambda: not why(sidecar, "k")["contenders"], "those who hung up wait no more")


def case_why_outlasts_the_leader():
    with with_names(Cluster(3)) as cluster:
        leader, (first, second) = cluster.leader(), cluster.followers()
        with subprocess.Popen([cluster.program("tenure"), "claim", "k", "--owner", "a", "--ttl",
                               "1s", "--socket", first.socket_path]) as gone:
            check(gone.wait() == 0, "the claim")
        ask(second, "claim", key="k", owner="b", **WAIT)
        ask(second, "take", key="k", owner="c", **LONG, **{"!permits": [{"key": "pool"}]})
        check(not why(first, "pool")["ended"], "a live permit counts as ended")
        ask(first, "purge")
        ask(second, "claim", key="k", owner="d", **LONG)
        check(cluster.cli(first, "release", "k", "--owner", "d")[0] == 0, "the release")
        wait_until(lambda: logged([first], "lease_caller cause=silent", f"pid={gone.pid}"), "a log")
        for words in (("cause=expired", "owner=a"), ("cause=taken", "taker=c"), ("cause=purged",)):
            wait_until(lambda: logged(cluster.nodes, "lease_ended", "key=k", *words), str(words))
        check(not logged(cluster.nodes, "lease_ended cause=released"), "a brief lease is logged")
        leader.kill()
        answer = ask(first, "describe", key="k", why=True)
        check((f"n{leader.number}",) in columns(noted(answer, "silent"), "node"), answer)
        cluster.restart(leader)
        for node in cluster.nodes:
            answer, pid = why(node, "k"), os.getpid()
            check(columns(answer["ended"], "owner", "cause", "taker", "pid") == [
                ("d", "released", None, pid), ("c", "purged", None, pid), ("b", "taken", "c", pid),
                ("a", "expired", None, gone.pid)] and answer["ended"][3]["for_ms"] == 1000, answer)
            check(columns(noted(answer, "released"), "program") == [("tenure",)] and
                  columns(noted(answer, "purged"), "pid") == [(pid,)], answer)
        pool = why(first, "pool")
        check(columns(pool["ended"], "owner") == [("c",)], pool)
        one = ask(first, "describe", key="k", why_token=answer["ended"][2]["token"])
        check(columns(one["ended"], "cause", "taker") == [("taken", "c")], one)


def case_why_of_an_outer_limit_and_of_new_owners():
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node, outer = cluster.nodes[0], {"key": "outer", "limit": 1}
        ask(node, "claim", key="brief", owner="b", ttl_ms=10, **{"!permits": [outer]})
        ask(node, "acquire", key="k", owner="a", **WAIT, **{"!permits": [outer]})
        api.send("acquire", key="w", owner="w", **WAIT, **{"!permits": [outer, {"key": "inner"}]})
        for key in ("outer", "inner"):
            wait_until(lambda: columns(why(node, key)["contenders"], "blocked_key", "pid") ==
                       [("outer", os.getpid())], f"{key} shows the waiter")
        for _ in range(3):
            check(cluster.cli(node, "claim", "k")[0] == 1, "a second holder")
        check(len(why(node, "k")["contenders"]) == 1, "a loop in a shell is not one waiter")
        wait_until(lambda: logged([node], "permits=outer key=brief"), "the log names the limit")


def case_why_of_a_shared_owner():
    """The mailer has tokens below and above the backup's, calls later, and renews everything."""
    with Cluster(3, with_api=True) as cluster:
        token, home = cluster.token_file(), cluster.nodes[0]
        for node in cluster.nodes[:2]:
            own = {"ns": f"at-{node.number}", "owner": "web1", **LONG}
            with home.remote(token) as backup, node.remote(token) as mailer:
                mailer.result("claim", key="mail-1", client_pid=22, **own)
                backup.result("claim", key="backup", client_pid=11, **own)
                mailer.result("claim", key="mail-2", **own)
                time.sleep(0.25)  # The node orders a grant and a renewal by two different clocks.
                mailer.result("renew_all", **own)
            for key, pid, renewers in ("backup", 11, [(22,)]), ("mail-1", 22, []):
                answer = why(node, key, ns=own["ns"])
                check(columns(answer["callers"], "pid") == [(pid,)], answer)
                check(columns(noted(answer, "renewed"), "pid") == renewers, answer)


@pytest.mark.silence
def case_why_is_paced():
    """While a member has not answered, it gets one question in 10 ms. Each waits 500 ms for it."""
    with Cluster(3) as cluster, cluster.leader().api() as api:
        paused = cluster.followers()[0]
        paused.pause()
        began = time.monotonic()
        for _ in range(32):
            api.send("describe", key="k", why=True, stale=True, deadline_ms=20_000)
        errors = [api.receive()[1].error for _ in range(32)]
        took_s = time.monotonic() - began
        paused.resume()
        check(not any(errors) and took_s > 0.8, f"{took_s} s, {errors}")


def case_why_of_redis_locks():
    with redis_cluster(1) as cluster:
        node = cluster.nodes[0]
        await_port(node.redis_port)
        with Wire(node.redis_port) as holder, Wire(node.redis_port) as steady, \
                Wire(node.redis_port) as changing:
            check(holder.ask("SET", "k", "first-secret-value", "NX", "PX", 50) == "OK", "a lock")
            wait_until(lambda: holder.ask("SET", "k", "second", "NX", "PX", 60_000), "it runs out")
            for number in range(5):
                check(steady.ask("SET", "k", "same", "NX", "PX", 1000) is None and
                      changing.ask("SET", "k", number, "NX", "PX", 1000) is None, "two holders")
            answer = why(node, "k", ns="redis:0")
            check(sorted(columns(answer["contenders"], "owner", "address")) == [
                (value, "{}:{}".format(*wire.socket.getsockname()))
                for value, wire in (("4", changing), ("same", steady))], answer)
            steady.ask("DEL", "k")
            deleted = why(node, "k", ns="redis:0")
            check(columns([deleted["ended"][0], *noted(deleted, "released")], "address") ==
                  [("{}:{}".format(*wire.socket.getsockname()),) for wire in (holder, steady)],
                  deleted)
        check(columns(answer["ended"], "cause", "port") == [("expired", "redis")], answer)
        wait_until(lambda: logged([node], "lease_ended", "owner=first-se "), "the log has it")
        check(": expired" in cluster.cli(node, "describe", "k", "--why")[1], "needs a namespace")
        check(not logged([node], "secret-value"), "the log has a lock's value")


@pytest.mark.time_bound
def case_why_beside_a_paused_node():
    with with_names(Cluster(3)) as cluster:
        leader, paused = cluster.leader(), cluster.followers()[0]
        why(leader, "k")
        paused.pause()
        with leader.api() as impatient:
            for _ in range(40):
                impatient.send("describe", key="k", why=True)
            time.sleep(0.1)
        began = time.monotonic()
        answer = ask(leader, "describe", key="k", why=True)
        check_time(time.monotonic() - began < 1, "the answer took over a second")
        check((f"n{paused.number}",) in columns(noted(answer, "silent"), "node"), answer)
        time.sleep(3)
        paused.resume()
        check((f"n{paused.number}",) in columns(noted(why(leader, "k"), "paused"), "node"), "note")
        wait_until(lambda: logged([paused], "event=node_paused"), "its log says so")
        paused.pause()
        with leader.api() as api:
            api.send("describe", key="k", why=True)
            time.sleep(0.1)
            check(leader.stop() == 0, "a node that waits for a member does not stop cleanly")
