"""Hurts a cluster in containers while it is used, and has the checker judge what its callers saw.

`chaos.py CASE SECONDS SEED...`: for each seed a new cluster, so many seconds of load and faults,
the verdict. README.md of this folder says more.
"""
import contextlib
import glob
import json
import os
import random
import subprocess
import sys
import time
import traceback

from containers import COMPOSE_ALONE, WITH_GATEWAYS, Deployment, run, sweep
from faults import ALONE, ON_ALL, ON_ONE, OUT, clock_jumps, cut, killed, paused
from fleet import play_fleet
from gateways import GRACE_S, Gateways
from load import Load
from api import ApiError, boot_ns
from harness import (TestFailure, check, check_time, equal_digests, leave_on_sigterm, wait_until,
                     write_token)
from overload import heavy_tenant, hung_in_a_burst, throttled
from pools import TTL_S, Pools
from remote import RemoteLoad

BACK_S_MAX = 5.0  # after healing every node serves again
OTHERS_S_MAX = 3.0  # while one is out, the others serve again (hazard F3)
LASTS_S = (0.3, 4.0)
QUIET_S = (0.1, 1.2)
WITNESS = {"ns": "witness", "owner": "nemesis", "ttl_ms": 600000}


class Nemesis:
    """Deals faults from a deck, so that each comes before one comes again."""

    def __init__(self, deployment, rng):
        self.deployment = deployment
        self.rng = rng
        self.deck = []
        self.history = []
        self.back_ms = []

    def play(self, seconds):
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            time.sleep(self.rng.uniform(*QUIET_S))
            self.one_round()

    def draw(self):
        """(fault, victim): mostly the leader; None: all of them."""
        if not self.deck:
            # LD_PRELOAD shifts the clock, and does nothing to the image's static programs.
            is_dynamic = self.deployment.layout is WITH_GATEWAYS
            on_one = [fault for fault in ON_ONE if is_dynamic or fault is not clock_jumps]
            self.deck = [(fault, True) for fault in on_one] + [(fault, False) for fault in ON_ALL]
            self.rng.shuffle(self.deck)
        fault, one = self.deck.pop()
        if not one:
            return fault, None
        leader = self.deployment.leader()
        hits_leader = self.rng.random() < 0.5
        return fault, leader if hits_leader else self.rng.choice(self.deployment.nodes)

    def one_round(self):
        """One fault, sometimes two on different nodes."""
        drawn = [self.draw()]
        if self.rng.random() < 0.5:
            second = self.draw()
            alone = any(fault in ALONE for fault, _ in (drawn[0], second))
            if drawn[0][1] and second[1] and drawn[0][1] is not second[1] and not alone:
                drawn.append(second)
            else:
                self.deck.insert(0, (second[0], second[1] is not None))  # its turn comes
        self.inflict(drawn, self.rng.uniform(*LASTS_S))

    def inflict(self, drawn, lasts_s):
        """Plays these (fault, victim) together, and notes how long service took to come back."""
        token = self.witness()
        began_ns = boot_ns()
        with contextlib.ExitStack() as faults:
            texts = []
            for fault, node in drawn:
                detail = faults.enter_context(fault(self.deployment, node, self.rng))
                name = fault.__name__.replace("_", " ")
                texts.append(f"{node.name if node else 'all'} {name} {detail}".rstrip())
            end_s = time.monotonic() + lasts_s
            if len(drawn) == 1 and drawn[0][0] in OUT and drawn[0][1]:
                others = [node for node in self.deployment.nodes if node is not drawn[0][1]]
                others_ms = self.wait_for_service(others, token, texts[0], OTHERS_S_MAX)
                texts[0] += f" (others serve after {others_ms:.0f} ms)"
            time.sleep(max(0.0, end_s - time.monotonic()))
        healed_ns = boot_ns()
        text = " and ".join(texts)
        self.history.append({"kind": "fault", "at_ns": began_ns, "until_ns": healed_ns,
                             "text": text})
        back_ms = self.wait_for_service(self.deployment.nodes, token, text, BACK_S_MAX)
        self.back_ms.append(back_ms)
        print(f"    {text}, {(healed_ns - began_ns) / 1e9:.1f} s: all serve again after "
              f"{back_ms:.0f} ms")

    def witness(self):
        """A lease that is acknowledged just before a fault, and must be there after it."""
        def taken():
            with contextlib.suppress(ApiError), self.rng.choice(self.deployment.nodes).api() as api:
                return api.take("witness", **WITNESS)["token"]
        return wait_until(taken, "a lease is granted between two faults")

    @staticmethod
    def wait_for_service(nodes, token, text, most_s):
        """Until each of them renews that lease; returns after how many ms."""
        began_s = time.monotonic()
        for node in nodes:
            def renewed():
                with contextlib.suppress(ApiError), node.api(1.0) as api:
                    return api.renew("witness", deadline_ms=300, **WITNESS)
            outcome = wait_until(renewed, f"{node.name} serves after: {text}", 30.0)
            check(outcome["outcome"] == "RENEWED" and outcome["token"] == token,
                  f"an acknowledged lease is gone after: {text}: {outcome}, not token {token}")
        took_s = time.monotonic() - began_s
        check_time(took_s <= most_s, f"service took {took_s:.1f} s to come back after: {text}; "
                   f"{engine_share(nodes, time.time() - took_s)}")
        return took_s * 1000


class PoolNemesis(Nemesis):
    """Deals only faults that no lease may be lost to. An overload outlasts the pools' TTL, and a
    node's absence does not."""

    def one_round(self):
        leader, long_s = self.deployment.leader, 1.2 * TTL_S
        deck = [(throttled, None, long_s), (hung_in_a_burst, None, 1),
                (heavy_tenant, lambda: self.rng.choice(self.deployment.nodes[:2]), long_s),
                (killed, leader, 1), (paused, leader, 2)]
        for fault, choose, lasts_s in self.rng.sample(deck, len(deck)):
            if fault in (killed, hung_in_a_burst):
                wait_until(self.lead_from_third, "the node without a gateway leads", pause_s=0.2)
            self.inflict([(fault, choose and choose())], lasts_s)
            time.sleep(TTL_S / 3)  # every lease is renewed, so that two faults do not add up

    def lead_from_third(self):
        """A gateway cannot renew while its own node is dead, and a busy engine takes most of a TTL
        to restart one. So the leader that is killed is the third node."""
        third = self.deployment.nodes[2]
        with contextlib.suppress(ApiError), third.api() as api:
            api.call("cluster_transfer", node_id=int(api.status()["node_id"], 16))
        return self.deployment.leader() is third


class GatewayNemesis(Nemesis):
    """A pause or a cut outlasts the gateways' TTL, so that turns lose their protection."""

    def inflict(self, drawn, lasts_s):
        is_long = any(fault in (paused, cut) for fault, _ in drawn)
        super().inflict(drawn, lasts_s + (GRACE_S if is_long else 0))


# The cluster of each case, who uses it, and who hurts it.
CASES = {"compose": (COMPOSE_ALONE, Load, Nemesis), "pools": (COMPOSE_ALONE, Pools, PoolNemesis),
         "gateways": (WITH_GATEWAYS, Gateways, GatewayNemesis)}


def engine_share(nodes, since_s):
    """What of a wait was the container engine's, which is slow on a busy machine."""
    started = ((node.name, node.started_s() - since_s) for node in nodes)
    late = [f"{name} was started by the engine after {after_s:.1f} s" for name, after_s in started
            if after_s > 0]
    return ", ".join(late) or "all containers ran"


def record(case, seconds, seed, path):
    """Plays one seed and writes its history, also that of a run that failed."""
    began_s = time.monotonic()
    layout, users, dealer = CASES[case]
    with Deployment(layout) as deployment:
        print(f"    seed {seed}: three voters after {time.monotonic() - began_s:.1f} s")
        nemesis = dealer(deployment, random.Random(seed))
        token_file = write_token(deployment.leader(), deployment.folder)
        remote = RemoteLoad(lambda: deployment.url(token_file), seed)
        load = users(deployment.folder, deployment.nodes, seed)
        try:
            with load, remote:
                nemesis.play(seconds)
                if users is Gateways:
                    load.prolong(nemesis.play, seconds)
            equal_digests(deployment.nodes)
            if users is Gateways:
                load.stop_all()
        finally:
            deployment.save_logs(path.removesuffix(".jsonl"))
            with open(path, "w", encoding="utf-8") as history:
                for line in [{"kind": "history", "fresh": True}, *nemesis.history]:
                    history.write(json.dumps(line) + "\n")
                history.writelines([*load.lines(), *remote.lines()])
    return (f"{len(nemesis.history)} faults, service back within {max(nemesis.back_ms):.0f} ms; "
            f"{remote.count('outcome')} remote calls answered, {remote.count('error')} failed")


def judge(path):
    """Has the checker look at a history; its output goes where ours goes."""
    checker = os.path.join(os.environ["TENURE_BUILD"], "checker")
    done = subprocess.run([checker, "-pictures", os.path.dirname(path), path], check=False)
    check(done.returncode == 0, "the history is refused")


def play(case, seconds, seed):
    """Returns whether all went well; whatever tells why it did not is kept."""
    print(f"[ RUN      ] chaos__{case}")
    folder = os.path.join(os.environ["TENURE_BUILD"], "histories")
    os.makedirs(folder, exist_ok=True)
    stem = os.path.join(folder, f"chaos-{case}-{seed}")
    try:
        if case == "fleet":
            figure = play_fleet(seed, stem)
        else:
            figure = record(case, seconds, seed, stem + ".jsonl")
            judge(stem + ".jsonl")
    except Exception as failure:  # a test must end in a verdict, whatever broke
        if isinstance(failure, TestFailure):
            print(f"    {failure}")
        else:
            traceback.print_exc(file=sys.stdout)
        print(f"    kept: {stem}*")
        print(f"    again: tests/chaos/run {case} --minutes {seconds / 60:g} --seed {seed}")
        print(f"[  FAILED  ] chaos__{case}")
        return False
    for path in glob.glob(stem + "*"):
        os.unlink(path)
    print(f"    {figure}")
    print(f"[       OK ] chaos__{case}")
    return True


def main():
    leave_on_sigterm()
    case, seconds, seeds = sys.argv[1], float(sys.argv[2]), [int(seed) for seed in sys.argv[3:]]
    sweep()
    name = case in CASES and CASES[case][0].name  # the fleet's names are not fixed
    if name and run("docker", "ps", "-aq", "--filter", f"name=^{name}-[123]$"):
        print(f"skipped: containers {name}-1 to {name}-3 are there already")
        sys.exit(77)
    good = [play(case, seconds, seed) for seed in seeds]
    sys.exit(0 if all(good) else 1)


if __name__ == "__main__":
    main()
