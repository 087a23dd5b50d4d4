"""The rules that turn rounds into the figures of docs/benchmarks.md."""
import json

import pytest

import disturbance
import rows

pytestmark = [pytest.mark.pure, pytest.mark.quick]


def turns(*conditions):
    return [{"per_s": number, "others": others, "sync_ms": sync_ms}
            for number, (others, sync_ms) in enumerate(conditions)]


def kept(systems):
    row, disturbed = disturbance.judge(systems)
    return {name: [turn["per_s"] for turn in each] for name, each in row.items()}, disturbed


def test_a_disturbed_turn_takes_its_round_out_for_all_systems():
    assert kept({"a": turns((0.05, 1), (0.06, 1), (0, 1), (0, 1), (0, 1)),
                 "b": turns((0, 1), (0, 1), (0, 2), (0, 2.1), (0, 1))}) == (
        {"a": [0, 2, 4], "b": [0, 2, 4]}, 2)


def test_all_rounds_count_if_too_few_are_undisturbed():
    assert kept({"a": turns((0, 1), (0.5, 1), (0, 1))}) == ({"a": [0, 1, 2]}, 1)


@pytest.mark.parametrize("count, text", [(8, "100 ±50%"), (9, "100 ±10%"), (12, "100")])
def test_the_spread_is_the_range_until_the_rounds_give_a_confidence_interval(count, text):
    assert rows.cell([50, 150, 90, 110] + [100] * (count - 4)) == text


def test_a_run_replaces_whole_rows_and_leaves_the_others_their_versions():
    with open(rows.PATH, encoding="utf-8") as file:
        before = json.load(file)
    machine = {"commit": "new", "etcd": "9", "redis": "9"}
    figures = {"owner/64": {"Tenure": [{"per_s": 10}], "Redis": [{"per_s": 20}]}}
    after = rows.update({"reads": {"figures": figures, "machine": machine, "failures": [],
                                   "rounds": {"owner/64": (1, 0)}}})
    reads = after["rows"].pop(rows.READS.label)
    assert (reads["cells"], reads["leads"]) == ({"Tenure": "10", "Redis": "20"}, {"Redis": 0.5})
    assert after["runs"][reads["run"]] == machine
    del before["rows"][rows.READS.label]
    assert after["rows"] == before["rows"]
    assert all(after["runs"][row["run"]] == before["runs"][row["run"]]
               for row in after["rows"].values())
