"""The case `fleet`: the example of deploy/compose/gateways under load, with its Docker sandboxes.

First the example's own rollout runs, and then `down`:

- No turn fails at a serving gateway, and a stopping one finishes its turns unless they are overdue.
  Only one turn of each gateway may be, and none on a quiet machine.
- Only one gateway at a time does not answer.
- No warm sandbox is lost, whether it is used meanwhile or not, though no pool has room for all.

Then the same cluster comes up with a short idle timeout, so that sandboxes are stopped all the
time. A seed plays every step once, and decides their order and their victims:

- Only at a gateway that was itself hurt does a turn lose its sandbox.
- The others adopt and stop the sandbox of a gateway that is dead, paused or cut off.

No sandbox is left after either `down`.
"""
import collections
import contextlib
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import threading
import time
import uuid
from pathlib import Path

from containers import COMPOSE, PREFIX, USER, Container, remove, run
from faults import cut, cut_from_one, cut_one_way
from fleet_load import API_KEY, Load
from harness import check, check_time, free_port, leader_of, wait_until

ADOPTION_S = 15  # of the example's Config
EXCESS_S = 30  # by then, a full pool has adopted and stopped what a shutdown has left
LAST_REQUEST_S = 10  # the example's UVICORN_TIMEOUT_GRACEFUL_SHUTDOWN
IDLE_THREADS = 6  # of each gateway, in the rollout
BUSY_THREADS = 3  # that all gateways share, in the rollout
# A worker has room for all threads of its gateway, with that of the long turns, and for no more.
CAPACITY = IDLE_THREADS + BUSY_THREADS + 1
WAIT = {"deadline_s": 90, "pause_s": 0.3}


class Gateway(Container):
    """A container whose first process is `tenure run`."""

    def __init__(self, folder, number):
        self.number = number
        self.service = f"gateway-{number}"
        self.name = f"{folder.name}-{self.service}"
        self.folder = folder / f"run-{number}"
        self.socket_path = str(self.folder / "api.sock")
        self.port = free_port()
        self.earlier_log = b""

    def inspect(self, template):
        return run("docker", "inspect", "-f", template, self.name)

    @property
    def address(self):
        return self.inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")

    def pid_of(self, command):
        """Of the first process with that in its command line, as this machine numbers it."""
        rows = run("docker", "top", self.name, "-o", "pid,args").splitlines()[1:]
        return next(int(row.split()[0]) for row in rows if command in row.partition(" -- ")[0])

    def overrides(self):
        """Gives its container a name, and this machine its socket."""
        return {"container_name": self.name, "volumes": [f"{self.folder}:/run/tenure"]}

    def copy_of(self, first):
        """A further service, as the example's header says to make one."""
        text = json.dumps({key: first[key] for key in ("command", "volumes", "healthcheck")})
        text = text.replace("gateway-1", self.service).replace("data-1", f"data-{self.number}")
        service = first | json.loads(text.replace(" --voter", ""))
        del service["build"]
        return service | {"image": "tenure-example", "container_name": self.name,
                          "ports": [f"127.0.0.1:{self.port}:8000"],
                          "volumes": service["volumes"] + self.overrides()["volumes"]}


class Fleet:
    """Three gateways in `nodes`, two more in `extra`, and their users."""

    def __init__(self, seed):
        self.folder = Path(f"{PREFIX}{os.getpid()}")
        self.all = [Gateway(self.folder, number) for number in range(1, 6)]
        self.nodes, self.extra = self.all[:3], self.all[3:]
        self.load = Load(seed)
        self.excuses = []  # (service, from, until): when turns may fail at that gateway

    def create(self):
        import yaml  # only this case needs it
        shutil.copytree(Path(os.environ["TENURE_BUILD"], "example-gateways"), self.folder)
        for one in self.all:
            one.folder.mkdir()
            os.chown(one.folder, USER, USER)
        app = self.folder / "app.py"
        head, tail = app.read_text().split("= Config(")
        app.write_text(f"{head}= Config(capacity={CAPACITY},{tail}")
        override = self.folder / "compose.override.yml"
        builds = yaml.safe_load(override.read_text())["services"]
        override.write_text(json.dumps({"services": builds | {
            one.service: builds[one.service] | one.overrides() for one in self.nodes}}))
        first = yaml.safe_load((self.folder / "compose.yml").read_text())["services"]["gateway-1"]
        (self.folder / "extra.yml").write_text(json.dumps({
            "services": {one.service: one.copy_of(first) for one in self.extra},
            "volumes": {f"data-{one.number}": {} for one in self.extra}}))
        self.set(COMPOSE_PROJECT_NAME=self.folder.name,
                 DOCKER_GID=os.stat("/var/run/docker.sock").st_gid,
                 API_KEY=API_KEY,
                 **{f"GATEWAY_{one.number}_PORT": one.port for one in self.nodes})
        self.compose("run", "-T", "--rm", "--entrypoint", "tenure", "gateway-1",
                     "cluster", "secret", "/etc/tenure/secret")

    def set(self, **variables):
        with open(self.folder / ".env", "a", encoding="ascii") as file:
            file.writelines(f"{name}={value}\n" for name, value in variables.items())

    def run(self, *command):
        done = subprocess.run(command, cwd=self.folder, input="", capture_output=True, text=True,
                              env={**os.environ, "TENURE_COMPOSE_FILE": "compose.yml"},
                              timeout=600, check=False)
        check(done.returncode == 0, f"{command}: exit {done.returncode}: {done.stderr}")

    def compose(self, *command):
        self.run(COMPOSE, "-f", "compose.override.yml", *command)

    def up(self, gateways):
        self.compose("-f", "extra.yml", "up", "-d", *(one.service for one in gateways))
        self.wait_for_turns(gateways)

    def retire(self, gateways):
        """Stops them together, and removes their containers."""
        self.compose("-f", "extra.yml", "stop", *(one.service for one in gateways))
        for one in gateways:
            code = one.inspect("{{.State.ExitCode}}")
            check(code == "0", f"{one.service} ended with {code}")
            one.earlier_log = one.log()
        run("docker", "rm", *(one.name for one in gateways))

    def sandboxes(self):
        return run("docker", "ps", "-aq", f"--filter=label=tenure.pool={self.folder.name}").split()

    def cluster_ids(self, gateways):
        return {wait_until(one.status, "a status")["cluster_id"] for one in gateways}

    def wait_for_turns(self, gateways):
        since_s = time.monotonic()
        for one in gateways:
            wait_until(lambda: any(turn.gateway == one.service and turn.status == 200
                                   and turn.began_s > since_s for turn in self.load.turns),
                       f"{one.service} finishes a turn", **WAIT)

    def begin_long_turn(self, gateway):
        """Returns its sandbox, once the turn has reached it."""
        thread = uuid.uuid4().hex
        threading.Thread(target=self.load.ask, args=(gateway, thread, 50), daemon=True).start()
        for asked in range(1, 100):
            turn = self.load.ask(gateway, thread)
            check(turn.status == 200, f"a healthy fleet has refused {turn}")
            if turn.number > asked:
                return turn.sandbox
        check(False, "the long turn has not begun")

    @contextlib.contextmanager
    def hurting(self, *gateways):
        """Turns may fail at these until all work again."""
        since_s = time.monotonic()
        yield
        self.wait_for_turns(self.nodes)
        self.excuses += [(one.service, since_s, time.monotonic()) for one in gateways]

    def victim(self, rng):
        """A gateway, mostly the leader."""
        leader = wait_until(lambda: leader_of(self.nodes), "a leader", **WAIT)
        gateway = rng.choice([leader, leader, *self.nodes])
        print(f"        {gateway.service}{', the leader' if gateway is leader else ''}")
        return gateway

    def judge(self):
        """A status of 503 is no harm: without a quorum, no turn begins."""
        for turn in self.load.turns:
            check(turn.status in (200, 503) or any(
                service == turn.gateway and turn.began_s <= until_s and since_s <= turn.ended_s
                for service, since_s, until_s in self.excuses),
                f"a turn failed at a gateway that was not hurt: {turn}")

    def save(self, stem):
        Path(f"{stem}-turns.jsonl").write_text(
            "".join(json.dumps(turn._asdict()) + "\n" for turn in self.load.turns))
        for one in self.all:
            Path(f"{stem}-{one.service}.log").write_bytes(one.log())


def kill_each(fleet, rng):
    """One gateway loses `tenure run`, one its node, one uvicorn, and one a worker. Each returns by
    itself, and no turn may fail for the restart of a node."""
    for command in ("tenure run", "tenured", "uvicorn app:app", "spawn_main"):
        gateway = rng.choice(fleet.nodes)
        print(f"        {command} of {gateway.service}")
        started_s = gateway.started_s()
        with fleet.hurting(*[gateway] * (command != "tenured")):
            os.kill(gateway.pid_of(command), signal.SIGKILL)
            if command in ("tenure run", "uvicorn app:app"):
                wait_until(lambda: gateway.started_s() > started_s, "a new container", **WAIT)
            wait_until(gateway.is_ready, f"the node of {gateway.service} is back", **WAIT)


def outlast(fleet, rng, fault):
    """The fault lasts until the others have stopped the sandbox of the victim's long turn."""
    gateway = fleet.victim(rng)
    sandbox = fleet.begin_long_turn(gateway)
    with fleet.hurting(gateway), fault(gateway):
        wait_until(lambda: sandbox not in fleet.sandboxes(),
                   f"the orphan {sandbox} is adopted and stopped", deadline_s=45, pause_s=0.5)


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
    gateway = fleet.victim(rng)
    with fleet.hurting(gateway), rng.choice((cut_one_way, cut_from_one))(fleet, gateway, rng):
        time.sleep(1.5)


def lose_a_volume(fleet, rng):
    gateway = fleet.victim(rng)
    with fleet.hurting(gateway):
        fleet.retire([gateway])
        run("docker", "volume", "rm", f"{fleet.folder.name}_data-{gateway.number}")
        fleet.up([gateway])
        wait_until(lambda: gateway.inspect("{{.State.Health.Status}}") == "healthy",
                   f"{gateway.service} votes again", **WAIT)


def scale_to_five_and_back(fleet, _rng):
    with fleet.hurting(*fleet.extra), fleet.load.on(fleet.extra):
        fleet.up(fleet.extra)
        check(len(fleet.cluster_ids(fleet.all)) == 1, "five gateways have several clusters")
        fleet.retire(fleet.extra)


def go_down(fleet):
    """Under load. Only what an earlier fault has orphaned needs to be adopted first."""
    healed_s = max((until_s for *_, until_s in fleet.excuses), default=0)
    time.sleep(max(0, healed_s + ADOPTION_S - time.monotonic()))
    check(len(fleet.sandboxes()) >= len(fleet.nodes), "there are no sandboxes to stop")
    fleet.excuses += [(one.service, time.monotonic(), float("inf")) for one in fleet.nodes]
    fleet.retire(fleet.nodes)  # the first half of `down`, which would discard logs and exit codes
    check(not fleet.sandboxes(), f"sandboxes are left after `down`: {fleet.sandboxes()}")
    fleet.compose("down")


def is_overdue(turn, turns):
    """True if uvicorn cancelled the turn at a stopping gateway, because its time was up. On a busy
    machine, the engine's delays can make a turn that long."""
    later = [one for one in turns if one.gateway == turn.gateway and one.began_s > turn.ended_s]
    return (turn.status == 500 and turn.ended_s - turn.began_s >= LAST_REQUEST_S and bool(later)
            and min(later, key=lambda one: one.began_s).status is None)


def judge_rollout(turns):
    """A sandbox counts its turns, so a gap shows one that was begun and not answered."""
    overdue = [turn for turn in turns if is_overdue(turn, turns)]
    check(len({turn.gateway for turn in overdue}) == len(overdue),
          f"several turns were overdue at one gateway: {overdue}")
    check_time(not overdue, f"turns were overdue: {overdue}")
    turns = [turn for turn in turns if turn not in overdue]
    failed = [turn for turn in turns if turn.status not in (200, None)]
    check(not failed, f"{len(failed)} turns failed in the rollout: {failed[:3]}")
    threads, unanswered = collections.defaultdict(list), collections.defaultdict(list)
    for turn in turns:
        (threads[turn.thread] if turn.status else unanswered[turn.gateway]).append(turn)
    for thread, served in threads.items():
        check(len({turn.sandbox for turn in served}) == 1, f"{thread} has lost its warm sandbox")
        unserved = max(turn.number for turn in served) - len(served)
        check(0 <= unserved <= sum(turn.thread == thread for turn in overdue),
              f"a turn of {thread} was cut short")
    gaps = sorted((min(turn.ended_s for turn in missed), max(turn.ended_s for turn in missed))
                  for missed in unanswered.values())
    check(len(gaps) == 3 and all(one[1] < later[0] for one, later in itertools.pairwise(gaps)),
          f"the gateways were not away one at a time: {gaps}")
    return (f"{sum(map(len, threads.values()))} turns served, {len(overdue)} overdue at a stopping "
            f"gateway; {len(threads)} sandboxes, none lost; a gateway was away for at most "
            f"{max(end - start for start, end in gaps):.0f} s")


def play_rollout(fleet):
    """Returns the id of the cluster."""
    fleet.compose("up", "-d")
    idle = [fleet.load.ask(gateway, f"idle-{number}")
            for number, gateway in enumerate(fleet.nodes * IDLE_THREADS)]
    with fleet.load.on(fleet.nodes, BUSY_THREADS):
        fleet.wait_for_turns(fleet.nodes)
        with open(fleet.folder / "app.py", "a", encoding="ascii") as app:
            app.write("# a change\n")
        fleet.run("./rollout")
        fleet.wait_for_turns(fleet.nodes)
    time.sleep(EXCESS_S)
    lost = {turn.sandbox for turn in fleet.load.turns if turn.status == 200} - {*fleet.sandboxes()}
    check(not lost, f"the rollout has lost {len(lost)} warm sandboxes: {lost}")
    fleet.load.ask(fleet.nodes[0], idle[0].thread)  # more would exceed that gateway's capacity
    print(f"    rollout: {judge_rollout(fleet.load.turns)}")
    cluster = fleet.cluster_ids(fleet.nodes)
    go_down(fleet)
    fleet.load.turns.clear()
    fleet.excuses.clear()
    return cluster


STEPS = (kill_each, kill_until_adopted, pause_until_adopted, cut_until_adopted, cut_partly,
         lose_a_volume, scale_to_five_and_back)


def play_fleet(seed, stem):
    """Returns a summary. Leaves the turns and the logs in files that begin with `stem`."""
    rng, fleet, began_s = random.Random(seed), Fleet(seed), time.monotonic()
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(remove, str(fleet.folder))
        fleet.create()
        cleanup.callback(fleet.save, stem)
        cluster = play_rollout(fleet)
        fleet.set(IDLE_TIMEOUT_MS=1000)
        fleet.compose("up", "-d")
        check(fleet.cluster_ids(fleet.nodes) == cluster, "`up` has made another cluster")
        with fleet.load.on(fleet.nodes):
            for step in rng.sample(STEPS, len(STEPS)):
                print(f"    {time.monotonic() - began_s:.0f} s: {step.__name__.replace('_', ' ')}")
                step(fleet, rng)
                fleet.judge()
            go_down(fleet)
        fleet.judge()
    counts = collections.Counter(turn.status for turn in fleet.load.turns)
    sandboxes = {turn.sandbox for turn in fleet.load.turns if turn.status == 200}
    return (f"faults: {counts[200]} turns finished in {len(sandboxes)} sandboxes, {counts[503]} "
            f"were refused, {counts[502]} lost their sandbox at a hurt gateway")
