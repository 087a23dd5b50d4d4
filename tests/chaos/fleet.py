"""The case `fleet`: the gateways of deploy/compose/gateways under `tenure run`, and no other node.

Each runs fleet_gateway.py as its command. A seed plays every step once, and decides their order and
their victims. The verdict:

- No sandbox is stopped during a turn that has its lease.
- Only a gateway that was itself hurt loses a turn's lease.
- The others adopt and stop the sandbox of a gateway that is dead, paused or cut off.
- No sandbox is left after `down`, and `up` brings back the same cluster.
"""
import collections
import contextlib
import json
import os
import random
import shutil
import signal
import time
from pathlib import Path

from containers import COMPOSE, HERE, PREFIX, USER, Container, remove, run
from faults import cut, cut_from_one, cut_one_way
from harness import check, leader_of, wait_until

EXAMPLE = Path(HERE, "../../deploy/compose/gateways/compose.yml")
DRAIN_S = {1: 0, 2: 1, 3: 4, 4: 0, 5: 0}  # by gateway
WAIT = {"deadline_s": 60, "pause_s": 0.1}


class Gateway(Container):
    """A container whose first process is `tenure run`."""

    def __init__(self, folder, number):
        self.number = number
        self.service = f"gateway-{number}"
        self.name = f"{folder.name}-{self.service}"
        self.folder = folder / f"run-{number}"
        self.socket_path = str(self.folder / "api.sock")
        self.earlier_log = b""

    def inspect(self, template):
        return run("docker", "inspect", "-f", template, self.name)

    @property
    def address(self):
        return self.inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")

    def pid_of(self, program):
        """As this machine numbers it."""
        rows = map(str.split, run("docker", "top", self.name, "-o", "pid,comm").splitlines())
        return next(int(pid) for pid, name, *_ in rows if name == program)

    def describe(self, first):
        """Its service, made from the example's first one."""
        options = first["command"].partition(" -- ")[0].replace("gateway-1", self.service)
        shared = self.folder.parent
        return {
            **{key: value for key, value in first.items() if key not in ("build", "ports")},
            "image": "tenure-example", "container_name": self.name,
            "command": f"{options} -- python3 /chaos/fleet_gateway.py",
            "environment": {"GATEWAY": self.service, "DRAIN_S": DRAIN_S[self.number],
                            "PYTHONPATH": "/app"},
            "volumes": [f"data-{self.number}:/var/lib/tenure", "secret:/etc/tenure",
                        f"{self.folder}:/run/tenure", f"{shared}/sandboxes:/sandboxes",
                        f"{shared}/chaos:/chaos"]}


class Fleet:
    """Three gateways in `nodes`, two more in `extra`, and what they have recorded."""

    def __init__(self):
        self.folder = Path(f"{PREFIX}{os.getpid()}")
        self.all = [Gateway(self.folder, number) for number in DRAIN_S]
        self.nodes, self.extra = self.all[:3], self.all[3:]
        self.excuses = []  # (service, from, until): when that gateway may lose leases

    def create(self):
        import yaml  # only this case needs it
        shared = self.folder / "chaos"
        for folder in (shared, self.folder / "sandboxes", *(one.folder for one in self.all)):
            folder.mkdir(parents=True)
            os.chown(folder, USER, USER)
        (shared / "events").touch()
        for path in (shared / "events", shutil.copy(Path(HERE, "fleet_gateway.py"), shared)):
            os.chown(path, USER, USER)
        first = yaml.safe_load(EXAMPLE.read_text())["services"]["gateway-1"]
        (self.folder / "compose.yml").write_text(json.dumps({
            "services": {one.service: one.describe(first) for one in self.all},
            "volumes": {"secret": {}, **{f"data-{one.number}": {} for one in self.all}}}))
        self.compose("run", "-T", "--rm", "--entrypoint", "tenure", "gateway-1",
                     "cluster", "secret", "/etc/tenure/secret")

    def compose(self, *command):
        run(COMPOSE, "-p", self.folder.name, *command, input="",
            env={**os.environ, "TENURE_COMPOSE_FILE": str(self.folder / "compose.yml")})

    def up(self, gateways):
        self.compose("up", "-d", *(one.service for one in gateways))
        self.wait_for_turns(gateways)

    def retire(self, gateways):
        """Stops them together, and removes their containers."""
        self.compose("stop", *(one.service for one in gateways))
        for one in gateways:
            code = one.inspect("{{.State.ExitCode}}")
            check(code == "0", f"{one.service} ended with {code}")
            one.earlier_log = one.log()
        run("docker", "rm", *(one.name for one in gateways))

    def events(self, **wanted):
        lines = (self.folder / "chaos/events").read_text().split("\n")[:-1]
        return [event for event in map(json.loads, lines) if wanted.items() <= event.items()]

    def sandboxes(self):
        return sorted(path.parent.name for path in self.folder.glob("sandboxes/[!.]*/*"))

    def wait_for_turns(self, gateways):
        """Until each finishes another turn, and has a long one."""
        since_s = time.monotonic()
        for one in gateways:
            def works():
                turns = self.events(kind="finished", gateway=one.service)
                return turns and turns[-1]["at_s"] > since_s and self.long_turn(one)
            wait_until(works, f"{one.service} finishes a turn", **WAIT)

    def long_turn(self, gateway):
        """The sandbox of that turn, if it is running."""
        began = self.events(kind="began", gateway=gateway.service)
        sandbox = began and began[-1]["sandbox"]
        return sandbox and len(self.events(sandbox=sandbox)) == 1 and sandbox

    def wait_for_stop(self, sandbox):
        wait_until(lambda: self.events(kind="stopped", sandbox=sandbox),
                   f"the orphan {sandbox} is adopted and stopped", **WAIT)

    @contextlib.contextmanager
    def victim(self, rng):
        """A gateway, mostly the leader. It may lose leases until it works again."""
        leader = wait_until(lambda: leader_of(self.nodes), "a leader", **WAIT)
        gateway = rng.choice([leader, leader, *self.nodes])
        print(f"        {gateway.service}{', the leader' if gateway is leader else ''}")
        since_s = time.monotonic()
        yield gateway
        self.wait_for_turns(self.nodes)
        self.excuses.append((gateway.service, since_s, time.monotonic()))

    def judge(self):
        harmed = self.events(kind="harmed")
        check(not harmed, f"sandboxes were stopped during turns with a lease: {harmed[:3]}")
        for lost in self.events(kind="lost"):
            check(any(service == lost["gateway"] and since_s <= lost["at_s"] <= until_s
                      for service, since_s, until_s in self.excuses),
                  f"a gateway that was not hurt lost a lease: {lost}")

    def save(self, stem):
        shutil.copy(self.folder / "chaos/events", f"{stem}-events.jsonl")
        for one in self.all:
            Path(f"{stem}-{one.service}.log").write_bytes(one.log())


def kill_each(fleet, rng):
    """One gateway loses `tenure run`, one its node, and one its command. Each returns by itself."""
    for gateway, program in zip(rng.sample(fleet.nodes, 3), ("tenure", "tenured", "python3")):
        print(f"        {program} of {gateway.service}")
        sandbox = fleet.long_turn(gateway)
        os.kill(gateway.pid_of(program), signal.SIGKILL)
        if program != "tenured":
            wait_until(lambda: fleet.long_turn(gateway) != sandbox, "a new command", **WAIT)
        wait_until(gateway.is_ready, f"the node of {gateway.service} is back", **WAIT)
        fleet.wait_for_turns(fleet.nodes)
        check(program != "tenured" or fleet.long_turn(gateway) == sandbox,
              "a turn did not outlast the restart of its node")


def outlast(fleet, rng, fault):
    """The fault lasts until the others have stopped the sandbox of the victim's long turn."""
    with fleet.victim(rng) as gateway:
        sandbox = fleet.long_turn(gateway)
        with fault(gateway):
            fleet.wait_for_stop(sandbox)


@contextlib.contextmanager
def docker(verb, undo, gateway):
    run("docker", verb, gateway.name)
    try:
        yield
    finally:
        run("docker", undo, gateway.name)


def kill_until_adopted(fleet, rng):
    outlast(fleet, rng, lambda gateway: docker("kill", "start", gateway))


def pause_until_adopted(fleet, rng):
    outlast(fleet, rng, lambda gateway: docker("pause", "unpause", gateway))


def cut_until_adopted(fleet, rng):
    outlast(fleet, rng, lambda gateway: cut(fleet, gateway, rng))


def cut_partly(fleet, rng):
    with fleet.victim(rng) as gateway, rng.choice((cut_one_way, cut_from_one))(fleet, gateway, rng):
        time.sleep(1.5)


def roll_out(fleet, rng):
    """Each container is replaced as soon as the one before works. The first loses its volume."""
    order = rng.sample(fleet.nodes, 3)
    for gateway in order:
        fleet.retire([gateway])
        if gateway is order[0]:
            run("docker", "volume", "rm", f"{fleet.folder.name}_data-{gateway.number}")
        fleet.up([gateway])


def scale_to_five_and_back(fleet, _rng):
    fleet.up(fleet.extra)
    clusters = {wait_until(one.status, "a status")["cluster_id"] for one in fleet.all}
    check(len(clusters) == 1, f"five gateways have the clusters {clusters}")
    fleet.retire(fleet.extra)


def go_down(fleet):
    """Under load. Only what an earlier fault has orphaned needs to be adopted first."""
    for began in fleet.events(kind="began"):
        if began["sandbox"] not in map(fleet.long_turn, fleet.nodes):
            fleet.wait_for_stop(began["sandbox"])
    check(len(fleet.sandboxes()) >= len(fleet.nodes), "there are no sandboxes to stop")
    fleet.retire(fleet.nodes)  # the first half of `down`, which would discard logs and exit codes
    fleet.compose("down")
    check(not fleet.sandboxes(), f"sandboxes are left after `down`: {fleet.sandboxes()}")


def down_and_up(fleet, _rng):
    cluster = wait_until(fleet.nodes[0].status, "a status")["cluster_id"]
    go_down(fleet)
    fleet.up(fleet.nodes)
    for one in fleet.nodes:
        check(wait_until(one.status, "a status")["cluster_id"] == cluster,
              f"{one.service} is in another cluster")


STEPS = (kill_each, kill_until_adopted, pause_until_adopted, cut_until_adopted, cut_partly,
         roll_out, scale_to_five_and_back, down_and_up)


def play_fleet(seed, stem):
    """Returns a summary. Leaves the events and the logs in files that begin with `stem`."""
    rng, fleet, began_s = random.Random(seed), Fleet(), time.monotonic()
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(remove, str(fleet.folder))
        fleet.create()
        cleanup.callback(fleet.save, stem)
        fleet.up(fleet.nodes)
        for step in rng.sample(STEPS, len(STEPS)):
            print(f"    {time.monotonic() - began_s:.0f} s: {step.__name__.replace('_', ' ')}")
            step(fleet, rng)
            fleet.wait_for_turns(fleet.nodes)
            fleet.judge()
        go_down(fleet)
        fleet.judge()
        counts = collections.Counter(event["kind"] for event in fleet.events())
    return (f"{counts['finished']} turns finished, {counts['lost']} lost their lease to a fault; "
            f"{counts['stopped']} sandboxes stopped")
