"""Rollouts of a Docker backend with other arguments, on a real engine."""
import contextlib
import json
import subprocess
import sys

import pytest

import release
from engines import docker, environment
from harness import check
from tenure.sandbox import Config
from test_containers import Bed, answers, perl

GATEWAY = """
import json, sys
from tenure.sandbox import DockerBackend, Pool
with Pool(DockerBackend(**json.loads(sys.argv[2])), socket_path=sys.argv[1]) as pool:
    for user in sys.stdin:
        with pool.turn(user.strip(), "chat") as turn:
            print(turn.instance.incarnation, flush=True)
    pool.shutdown(stop="last")
"""


def serve(pool, user="alice"):
    with pool.turn(user, "chat") as turn:
        return turn.instance.incarnation


@contextlib.contextmanager
def gateway_of_last_release(bed):
    """Yields a function that serves a turn of a user, and returns its container."""
    def serve_there(user):
        print(user, file=process.stdin, flush=True)
        return process.stdout.readline().strip()

    package = f"{release.unpack(release.LAST)}/client/python"
    with subprocess.Popen(
            [sys.executable, "-B", "-c", GATEWAY, bed.node.socket_path,
             json.dumps(bed.engine.options)], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            text=True, env=environment(PYTHONPATH=package)) as process:
        yield serve_there
    check(process.returncode == 0, "the gateway has failed")


@pytest.mark.engine
@pytest.mark.parametrize("version", [None, 1])
def case_a_rollout_that_takes_the_network_away_hands_out_no_connected_sandbox(version):
    def is_connected(pool):
        with pool.turn("alice", "chat") as turn:
            return "eth0" in perl(turn, 'open(F, "<", "/proc/net/dev"); print <F>')

    with Bed() as bed:
        old = bed.pool(Config(version=version), port=None, network="bridge", run_args=[])
        check(is_connected(old), "the old sandbox has no network")
        new = bed.pool(Config(version=version), port=None, network="none", run_args=[])
        old.shutdown(stop="last")
        check(not is_connected(new), "the new pool has handed out the connected sandbox")
        check(len(bed.engine.containers()) == 1, "the connected sandbox still runs")


@pytest.mark.engine
def case_each_changed_argument_replaces_the_sandbox_once():
    with Bed() as bed:
        docker("tag", bed.engine.name, image := f"{bed.engine.name}:next")
        bed.callback(docker, "rmi", "--force", image)
        options, pool = {}, bed.pool()
        for change in ({"image": image}, {"command": [*bed.engine.command, "more"]},
                       {"run_args": []}, {"port": None}, {"network": "none"}):
            before = serve(pool)
            pool.shutdown(stop=False)
            options |= change
            pool = bed.pool(**options)
            check((after := serve(pool)) != before, f"{change} has replaced nothing")
            pool.shutdown(stop=False)
            pool = bed.pool(**options, stop_timeout_ms=1)
            check(serve(pool) == after, f"a restart after {change} has replaced it again")


@pytest.mark.engine
def case_a_rollout_to_another_host_leads_nobody_to_another_users_sandbox():
    """Each address has its own ports, so the two sandboxes can have the same number."""
    with Bed() as bed:
        old, new = bed.pool(host="127.0.0.2"), bed.pool(host="127.0.0.3")
        with old.turn("alice", "chat") as before:
            pass
        with new.turn("bob", "chat") as bob, new.turn("alice", "chat") as alice:
            check(alice.url == before.url != bob.url, f"Alice has {alice.url}, and Bob {bob.url}")
        old.shutdown(stop="last")
        with new.turn("alice", "chat") as alice:
            check("127.0.0.3" in alice.url and answers(alice.url), f"Alice still has {alice.url}")


@pytest.mark.engine
def case_two_revisions_side_by_side_replace_nothing():
    with Bed() as bed:
        pools = [bed.pool(), bed.pool(run_args=[])]
        made = {"alice": serve(pools[0]), "bob": serve(pools[1], "bob")}
        for pool in pools * 2:
            pool.reconcile()
            check({user: serve(pool, user) for user in made} == made, "a sandbox was replaced")
        pools[0].shutdown(stop="last")
        kept = [user for user in made if serve(pools[1], user) == made[user]]
        check(kept == ["bob"], f"after the rollout, these have their old sandbox: {kept}")


@pytest.mark.engine
def case_a_container_without_a_revision_is_kept():
    with Bed() as bed:
        container = bed.make_by_hand(["run", "--detach"], "alice")
        for changes in {}, {"run_args": []}:
            pool = bed.pool(**changes)
            check(serve(pool) == container, f"a pool with {changes} has replaced it")
            pool.shutdown(stop=False)


@pytest.mark.engine
def case_a_rollout_from_the_last_release_replaces_nothing():
    with Bed() as bed:
        new = bed.pool()
        with gateway_of_last_release(bed) as serve_old:
            made = {"alice": serve_old("alice"), "bob": serve(new, "bob")}
            for _ in range(2):
                check({user: serve(new, user) for user in made} == made, "new has replaced one")
                check({user: serve_old(user) for user in made} == made, "old has replaced one")
        check({user: serve(new, user) for user in made} == made, "one was replaced afterwards")
