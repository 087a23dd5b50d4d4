"""A part of the search in `days.py`. With `--rounds quick` it is a sample, and else it has all
single faults and 400 seeds. Each run needs a process without pytest's threads and objects."""

import dataclasses
import os
import pathlib
import subprocess
import sys

import pytest
from days import LONG_DAY_EVERY
from days_fleet import CHOICES
from days_scenes import ALWAYS, SCENES

from tenure.sandbox import Config

pytestmark = [pytest.mark.pure, pytest.mark.timeout(900)]

HERE = pathlib.Path(__file__).parent


def search(*arguments):
    done = subprocess.run(
        [sys.executable, HERE / "days.py", *map(str, arguments)], capture_output=True, text=True,
        env={**os.environ, "PYTHONPATH": str(HERE.parent)}, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_the_days_draw_every_field_of_the_config():
    drawn = {field for field, values in CHOICES.items() if len(set(values)) > 1}
    assert drawn == {field.name for field in dataclasses.fields(Config)}


@pytest.mark.slow
def test_each_scene_ends_its_sandboxes_for_the_expected_reasons():
    count = len(SCENES) + len(ALWAYS)
    assert f"{count} of {count} runs" in search("--scene", "all", "--stride", 10**6)


@pytest.mark.slow
@pytest.mark.parametrize("scene", SCENES)
def test_a_scene_keeps_every_promise_under_single_faults(scene, pytestconfig):
    stride = 199 if pytestconfig.getoption("rounds") == "quick" else 1
    search("--scene", scene, "--stride", stride)


@pytest.mark.slow
@pytest.mark.rounds(10, quick=1, long=125)
@pytest.mark.parametrize("half", [0, 1])
def test_drawn_days_keep_every_promise(half, rounds):
    count = rounds * LONG_DAY_EVERY // 2
    assert f"{count} of {count} runs" in search(half * count, count)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 5, LONG_DAY_EVERY - 1])
def test_a_seed_repeats_its_history(seed):
    """It is played alone, and after another seed."""
    alone, both = search(seed, 1, "--history"), search(seed - 1, 2, "--history")
    earlier, later = both.split(f"seed {seed}\n")
    assert alone.splitlines()[1:-1] == later.splitlines()[:-1] != earlier.splitlines()[1:]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2948, 4996])
def test_the_stop_of_a_successor_without_incarnations_is_reported_once(seed):
    history = search(seed, 1, "--history")
    assert history.count(" ended (") == history.count("): stopped") > 1


@pytest.mark.slow
def test_a_create_that_takes_its_lease_back_looks_for_room_again():
    assert "1 of 1 runs" in search(7039, 1)


@pytest.mark.slow
def test_a_late_stop_of_a_replaced_sandbox_leaves_the_slot_to_its_successor():
    assert "1 of 1 runs" in search(206576771, 1)
