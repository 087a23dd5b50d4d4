"""The order in which the example's `rollout` replaces gateways, with a script in place of Docker.
`tests/container/run gateways` runs it on an engine."""
import os
import pathlib
import subprocess

import pytest

from harness import check

pytestmark = [pytest.mark.pure, pytest.mark.quick, pytest.mark.slow]

ROLLOUT = pathlib.Path(__file__).resolve().parents[2] / "deploy/compose/gateways/rollout"
WELL, ILL, CRASHING, ABSENT = "running healthy", "running unhealthy", "restarting unhealthy", ""
# Each gateway is a file that holds its state.
DOCKER = f"""#!/bin/bash
cd "$(dirname "$0")"
echo "$*" >>calls
gateway=${{!#}}
case $* in
    "compose build") echo "$BUILDX_NO_DEFAULT_ATTESTATIONS" >no-attestations ;;
    "compose config"*) ls ;;
    "compose ps"*) [ ! -s $gateway ] || echo $gateway ;;
    "compose up"*gateway-$MISTAKE) echo {CRASHING} >$gateway ;;
    "compose up"*) echo {WELL} >$gateway ;;
    inspect*) cat "$gateway" ;;
esac
"""


def roll_out(directory, states, *arguments, mistake=None):
    """Returns the finished process, and its calls of Docker."""
    (directory / "docker").write_text(DOCKER)
    (directory / "docker").chmod(0o755)
    (directory / "calls").touch()
    for number, state in enumerate(states, 1):
        (directory / f"gateway-{number}").write_text(state)
    env = {"PATH": f"{directory}:{os.defpath}", "ROLLOUT_TIMEOUT_S": "0", "MISTAKE": str(mistake)}
    done = subprocess.run([ROLLOUT, *arguments], env=env, capture_output=True, text=True)
    return done, (directory / "calls").read_text().splitlines()


@pytest.mark.parametrize("states, mistake, order, code", [
    ([WELL, WELL, WELL], None, "123", 0),
    ([WELL, WELL, WELL], 2, "12", 1),
    ([WELL, WELL, WELL], 3, "123", 1),
    ([WELL, CRASHING, WELL], None, "213", 0),
    ([WELL, WELL, ILL], None, "312", 0),
    ([WELL, ILL, WELL], 2, "2", 1),
    ([WELL, ILL, WELL, ABSENT, ABSENT], None, "45213", 0),
    ([WELL, ILL, CRASHING], None, "321", 0),
    ([WELL, ILL, CRASHING], 3, "3", 1),
    ([WELL, ILL, ILL], None, "", 1),
])
def case_rollout_order(states, mistake, order, code, tmp_path):
    done, calls = roll_out(tmp_path, states, mistake=mistake)
    replaced = "".join(call[-1] for call in calls if call.startswith("compose up"))
    check((replaced, done.returncode) == (order, code), f"it replaced {replaced!r}: {done}")


def case_rollout_builds_without_attestations(tmp_path):
    roll_out(tmp_path, [WELL] * 3)
    check((tmp_path / "no-attestations").read_text() == "1\n", "each build makes a new image")


@pytest.mark.parametrize("argument", ["-h", "--help"])
def case_rollout_only_prints_its_help(argument, tmp_path):
    done, calls = roll_out(tmp_path, [WELL] * 3, argument)
    check(done.returncode == 0 and done.stdout.startswith("Builds") and not calls, str(done))


@pytest.mark.parametrize("argument", ["--dry-run", "gateway-2", ""])
def case_rollout_refuses_an_argument(argument, tmp_path):
    done, calls = roll_out(tmp_path, [WELL] * 3, argument)
    check(done.returncode == 2 and "--help" in done.stderr and not calls, str(done))
