"""Seeded days of a fleet with drawn settings, on some days beside another fleet on its backend.

`TENURE_DAYS=500 pytest test_sandbox_days.py` plays more seeds. A seed fixes a day's settings. Its
course still varies between runs, because a pool iterates over sets of tasks.
"""

import asyncio
import dataclasses
import os
import random

import pytest
from days_engine import Engine
from days_fleet import CHOICES, Fleet

from tenure.sandbox import Config

pytestmark = pytest.mark.pure

SEEDS = [pytest.param(seed, marks=[pytest.mark.slow] if seed else [])
         for seed in range(int(os.environ.get("TENURE_DAYS", 20)))]


def test_the_days_draw_every_field_of_the_config():
    drawn = {field for field, values in CHOICES.items() if len(set(values)) > 1}
    assert drawn == {field.name for field in dataclasses.fields(Config)}


@pytest.mark.parametrize("seed", SEEDS)
async def test_the_pools_keep_every_promise_through_a_day(world, seed, monkeypatch):
    engine = Engine(world, random.Random(seed))
    monkeypatch.setattr(random, "SystemRandom", lambda: engine.rng)
    fleets = [Fleet("blue", engine, world.node, size=3)]
    if seed % 3 == 0:
        fleets.append(Fleet("green", engine, world.add_node(), size=1))
    print(*(fleet.config for fleet in fleets), sep="\n")
    await asyncio.gather(*(fleet.live() for fleet in fleets))
    await (fleets[0].check_crowd() if seed % 2 else fleets[0].check_orphan_at_limit())
    assert not engine.broken, "\n".join(engine.broken)
    assert all(fleet.served for fleet in fleets)
