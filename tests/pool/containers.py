"""The Docker backend on a real engine, one behaviour after the other."""
import asyncio
import contextlib

from engines import DockerEngine, docker
from harness import TestFailure, check, wait_until
from tenure import derive_id
from tenure.sandbox import Config, DockerBackend, NotReadyError, Pool
from tenure.testing import MemoryNode

QUICK = {"ttl_ms": 3000, "grace_ms": 3000}


class Bed(contextlib.ExitStack):
    def __enter__(self):
        self.engine = self.enter_context(DockerEngine())
        self.node = self.enter_context(MemoryNode())
        return self

    def backend(self, **options):
        return DockerBackend(**{**self.engine.options, **options})

    def pool(self, config=None, spec=None, **options):
        return self.enter_context(Pool(self.backend(**options), config, **(
            {"spec": spec} if spec else {}), socket_path=self.node.socket_path))

    def make_by_hand(self, verb, user):
        """A container with the name and the labels that version 0.2 gave it."""
        name, derived = self.engine.name, derive_id(user, "chat")
        labels = {"pool": name, "id": derived.id, "identity": derived.identity.hex()}
        return docker(*verb, f"--name={name}-{derived.id}", "--publish=127.0.0.1::8080",
                      *(f"--label=tenure.{key}={value}" for key, value in labels.items()),
                      name, *self.engine.command).strip()


def perl(sandbox, program, *options):
    return docker("exec", *options, sandbox.instance.incarnation, "/perl", "-e", program)


def state_of(container, field="Status"):
    return docker("inspect", f"--format={{{{.State.{field}}}}}", container).strip()


def error_of(kind, work):
    try:
        work()
    except kind as error:
        return str(error)
    raise TestFailure(f"no {kind.__name__}")


def failing_checks_remove_nothing(bed):
    image = f"{bed.engine.name}:checked"
    base = docker("create", bed.engine.name, "/perl").strip()
    docker("commit", "--change", 'HEALTHCHECK --interval=300ms --retries=1 CMD '
           '["/perl", "-e", "exit(-e q(/dev/shm/failing))"]', base, image)
    docker("rm", base)
    bed.callback(docker, "rmi", "--force", image)
    first, second = bed.pool(image=image), bed.pool(image=image)
    with first.turn("alice", "chat") as turn:
        perl(turn, 'open(F, ">/dev/shm/failing")')
        wait_until(lambda: state_of(turn.instance.incarnation, "Health.Status") == "unhealthy",
                   "the HEALTHCHECK fails", 60, 0.2)
        for pool in (first, second):
            with pool.turn("alice", "chat") as again:
                check(again.instance == turn.instance, "a failing check has replaced the sandbox")
    second.shutdown()


def labels_of_an_image_prove_nothing(bed):
    with bed.pool().turn("bob", "chat") as turn:
        image = docker("commit", turn.instance.incarnation).strip()
        bed.callback(docker, "rmi", "--force", image)
        for name in ((), (f"--name={bed.engine.name}-debug",)):
            bed.callback(docker, "rm", "--force", docker("create", *name, image).strip())
        backend = bed.backend()
        seen = [asyncio.run(backend.find(turn.id)), *asyncio.run(backend.list())]
        check(seen == [turn.instance] * 2, f"the pool sees an operator's container: {seen}")


def a_container_that_was_never_started_is_started(bed):
    container = bed.make_by_hand(["create"], "carol")
    with bed.pool(Config(ready_timeout_ms=20_000)).turn("carol", "chat") as turn:
        check(turn.instance.incarnation == container, "another container")


def the_error_has_the_exit_code_and_the_log(bed):
    pool = bed.pool(command=["/perl", "-e", 'print "to stdout\\n"; warn "no config\\n"; exit 7'])
    message = error_of(NotReadyError, lambda: pool.acquire("dave", "chat"))
    check(all(part in message for part in ("exit code 7", "to stdout", "no config")), message)


def play(*steps):
    for step in steps:
        with Bed() as bed:
            step(bed)
    return f"{len(steps)} behaviours"


def case_health():
    return play(failing_checks_remove_nothing, labels_of_an_image_prove_nothing,
                a_container_that_was_never_started_is_started,
                the_error_has_the_exit_code_and_the_log)
