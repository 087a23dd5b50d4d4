"""The ledger and what it has found, without containers."""
import os
import socket
import subprocess
from unittest import mock

import pytest

from c_gateways import Fleet, answer, send, workplace
from harness import TestFailure as Failure
from harness import check, wait_until
from ledger import HANG_S, IDLE_MS, Ledger


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.timeout(2 * HANG_S)
def case_ledger_refuses_unprotected_turns() -> None:
    """The gateways are built without the permit of a turn."""
    build = os.path.join(os.environ["TENURE_BUILD"], "unprotected")
    with workplace() as directory:
        with mock.patch.dict(os.environ, TENURE_BUILD=build):
            fleet = Fleet(directory, IDLE_MS, IDLE_MS, IDLE_MS)
        ledger = Ledger(str(fleet.sandboxes))
        with ledger.load([str(gateway.turns) for gateway in fleet.gateways], seed=1):
            wait_until(lambda: sum(turn.is_protected and not turn.is_done
                                   for turn in ledger.turns) >= 3, "turns fail", HANG_S, 0.1)
        with pytest.raises(Failure, match="stopped in a protected turn"):
            ledger.judge()


@pytest.mark.quick
def case_sandbox_started_twice() -> None:
    """A gateway that was frozen starts its sandbox again with the same token. If that had the same
    incarnation, a turn would not notice that its sandbox has been replaced."""
    program = os.path.join(os.environ["TENURE_BUILD"], "example_gateway")
    with workplace() as directory, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(directory / "socket"))
        listener.listen()
        answers = []
        for _ in range(2):
            sandbox = subprocess.Popen(["sandbox", "7"], executable=program, stdin=listener)
            answers.append(answer(send(directory / "socket", b"stop 7\n")))
            check(sandbox.wait(HANG_S) == 0, "the sandbox has failed")
        check(answers[0] != answers[1], f"two sandboxes have one incarnation: {answers}")
