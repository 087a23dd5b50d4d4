"""A mutant that hangs the simulator counts as found, so a slow run must not look like a hang."""
import pathlib
import runpy

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick]


@pytest.mark.slow
def case_only_processor_time_makes_a_hang():
    runner = runpy.run_path(str(pathlib.Path(__file__).parents[1] / "mutants/run"))
    assert runner["compute"](["sleep", "1.5"], 0, 1) == (True, "")
    assert runner["compute"](["sh", "-c", "while :; do :; done"], 0, 1) == (False, runner["HUNG"])
