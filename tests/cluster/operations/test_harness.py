"""What every other case takes for granted of the harness."""
import os
import random
import subprocess
import sys

import pytest

from harness import PORT_DICE, check, free_port

SUPPORT = os.path.join(os.path.dirname(__file__), "../support")


def draw_here(seed):
    PORT_DICE.seed(seed)
    return free_port()


def draw_beside(seed):
    """As a case would that runs at the same time."""
    program = f"import harness; harness.PORT_DICE.seed({seed}); print(harness.free_port())"
    return int(subprocess.check_output([sys.executable, "-B", "-c", program], cwd=SUPPORT,
                                       timeout=20))


@pytest.mark.rounds(1, long=20)
def case_ports(rounds):
    """A port that was drawn is nobody else's, though no node listens on it yet."""
    for seed in random.sample(range(2**32), rounds):
        ports = [draw_here(seed), draw_here(seed), draw_beside(seed)]
        check(len(set(ports)) == len(ports), f"seed {seed}: one port twice in {ports}")
    return "draws from one seed differ, in one process and in two"
