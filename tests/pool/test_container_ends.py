"""How containers end on a real engine: the cause of a death, and zombies at a `pids_limit`."""
import logging.handlers
import shutil
import subprocess

import pytest

from engines import docker
from harness import check, wait_until
from tenure.sandbox import Config, NotReadyError, Spec, http_client
from test_containers import Bed, error_of, perl, state_of

PIDS_LIMIT = 32
# Like a shell's `true &`: the parent leaves without waiting, so process 1 inherits the child.
BACKGROUND_JOB = 'defined(fork) or die "cannot fork: $!"'


@pytest.mark.engine
@pytest.mark.parametrize("last_step, cause", [
    ('print $ENV{KEY}; exit 42', "exit code 42"),
    ('push(@all, "x" x (1 << 20)) for 1 .. 256', "exit code 137 (out of memory)"),
], ids=["exit", "memory"])
@pytest.mark.parametrize("has_pass", [True, False], ids=["reaper", "shutdown"])
def case_a_warm_container_dies_with_a_warning_that_has_the_cause(last_step, cause, has_pass):
    program = f'select(undef, undef, undef, 0.05) until -e "/dev/shm/go"; {last_step}'
    log = logging.handlers.BufferingHandler(capacity=1000)
    logging.getLogger("tenure.sandbox").addHandler(log)
    with Bed() as bed:
        pool = bed.pool(command=["/perl", "-e", program], port=None, network=None,
                        spec=lambda *_: Spec(env={"KEY": "hunter2"}),
                        run_args=["--network=none", "--memory=32m", "--memory-swap=32m"])
        with pool.turn("alice", "chat") as turn:
            container = turn.instance.incarnation
        docker("exec", "--detach", container, "/perl", "-e", 'open(F, ">/dev/shm/go")')
        wait_until(lambda: not docker("ps", "--quiet", bed.engine.filter), "it dies", 60, 0.2)
        if has_pass:
            pool.reconcile()
            pool.reap()
        pool.shutdown()
        check(not bed.engine.containers(), "the dead container is still there")
    ends = [(record.levelname, record.getMessage()) for record in log.buffer
            if hasattr(record, "end_reason")]
    check(ends == [("WARNING", f"sandbox {turn.id} ended (died): {cause}")], f"the ends: {ends}")


@pytest.mark.engine
@pytest.mark.parametrize("options", [{"port": None}, {"ready_path": None}, {}],
                         ids=["no_port", "no_probe", "probe"])
def case_a_container_that_exits_at_once_is_not_handed_out(options):
    with Bed() as bed:
        pool = bed.pool(command=["/perl", "-e", r'print "\e[2J\n  more"; exit 7'], **options)
        for _ in range(3):
            message = error_of(NotReadyError, lambda: pool.acquire("alice", "chat"))
            check(message.endswith("exit code 7; its last lines:\n  \\x1b[2J\n    more"),
                  repr(message))
        check(not bed.engine.containers(), "the dead container is still there")


@pytest.mark.engine
def case_an_early_exit_is_the_same_error_if_the_engine_removes_the_container():
    with Bed() as bed:
        pool = bed.pool(command=["/perl", "-e", "exit 7"], port=None, run_args=["--rm"])
        for _ in range(3):
            message = error_of(NotReadyError, lambda: pool.acquire("alice", "chat"))
            check("exited during start-up" in message, message)


@pytest.mark.engine
def case_the_reaper_waits_for_no_server_of_a_single_use(monkeypatch):
    async def probed(instance, path):
        probes.append(instance.id)
        return await original(instance, path)

    probes, original = [], http_client.probed
    with Bed() as bed:
        pool = bed.pool(Config(reconcile_interval_ms=600_000))
        turns = [pool.acquire("alice") for _ in range(16)]
        docker("kill", "--signal=STOP", *bed.engine.containers())
        monkeypatch.setattr(http_client, "probed", probed)
        for turn in turns:
            turn.release()
        pool.reap()
        check(not probes, f"the reaper has waited for {len(probes)} servers that hang")
        check(not bed.engine.containers(), "a container is still there")


@pytest.mark.engine
@pytest.mark.parametrize("has_init", [True, False])
def case_only_with_an_init_do_commands_outlast_the_pids_limit(has_init):
    """The host's `sleep` needs no library that perl lacks."""
    sleep = f"--mount=type=bind,source={shutil.which('sleep')},target=/sleep,readonly"
    with Bed() as bed:
        pool = bed.pool(spec=lambda *_: Spec(options={"pids_limit": PIDS_LIMIT}), port=None,
                        network=None, command=["/sleep", "infinity"],
                        run_args=["--network=none", sleep, *["--init"] * has_init])
        with pool.turn("alice", "chat") as turn:
            done, failure = 0, ""
            try:
                while done < PIDS_LIMIT + 8:
                    perl(turn, BACKGROUND_JOB)
                    done += 1
            except subprocess.CalledProcessError as error:
                failure = (error.stdout + error.stderr).decode()
            check(state_of(turn.instance.incarnation) == "running", "the container has ended")
    if has_init:
        check(not failure, f"command {done + 1} has failed: {failure}")
    else:
        check(failure and done >= PIDS_LIMIT // 2, f"{done} commands have worked: {failure}")
    return f"{done} commands have worked. {failure}"
