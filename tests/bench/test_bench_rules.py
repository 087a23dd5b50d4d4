"""The rules that turn rounds into the figures of docs/benchmarks.md."""
import pytest

import disturbance
import outlast
import rows
from trial import TENURE, Trial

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


def test_a_wide_spread_is_given_by_its_ends():
    assert rows.cell([8, 10, 40]) == "10 (8–40)"


@pytest.mark.parametrize("lost, length_ms", [((0, 0, 0), 3), ((0, 5, 0), 1), ((1, 0, 0), 0)])
def test_a_ladder_ends_at_its_first_loss(lost, length_ms):
    assert outlast.outlasted_ms(dict(enumerate(lost, 1))) == length_ms


def test_a_regression_fails_and_a_distant_goal_is_only_printed(capsys):
    trial = Trial({TENURE: "programs"}, "folder", 3, is_short=False)
    trial.at_least("takes", 0.8, 0.65, goal=1)
    trial.at_least("reads", 0.3, 0.4, goal=0.7)
    assert trial.missed == ["reads: 0.3, at least 0.4"]
    assert "takes: 1, now at 80% of it" in capsys.readouterr().out


def takes(checksum):
    rates = {"Tenure": 40, "Tenure port": 30, "etcd": 10, "Redis": 80}
    return {"figures": {"take/64": {name: [{"per_s": rate}] for name, rate in rates.items()}},
            "machine": {"checksum": checksum, "etcd": "9", "redis": "9"}, "failures": [],
            "skipped": None, "rounds": {}}


def test_etcd_is_compared_with_the_port_and_no_older_row_remains():
    published = rows.collect({"takes": takes("a")})["rows"]
    assert published[rows.REMOTE.label]["leads"] == {"etcd": 3}
    assert published[rows.TAKES.label]["leads"] == {"Redis": 0.5}
    assert rows.READS.label not in published


def test_figures_of_two_builds_make_no_page():
    with pytest.raises(SystemExit, match="takes of tenured a.*reads of tenured b"):
        rows.collect({"takes": takes("a"), "reads": takes("b")})


def test_a_skipped_case_makes_no_page():
    skipped = {**takes("a"), "figures": {}, "skipped": "etcd is missing"}
    with pytest.raises(SystemExit, match="reads.*etcd is missing"):
        rows.collect({"takes": takes("a"), "reads": skipped})
