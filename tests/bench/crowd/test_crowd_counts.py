"""Guards the counts of the benchmark of crowds, with a short outage."""
import pytest

from crowd_cell import Cell, busiest_second, count_overtakers, missed_counts, play
from crowd_lines import missed_bounds
from crowd_sites import CLIENTS
from harness import check


@pytest.mark.own_core
@pytest.mark.timeout(300)
@pytest.mark.parametrize("client", CLIENTS)
def case_crowd_comes_back(client):
    said = []
    for shape in ("distinct", "one_key"):
        cell = Cell(client, shape, "resets", outage_s=4)
        figures = play(cell)
        check(not missed_counts(cell, figures), f"{shape}: {missed_counts(cell, figures)}")
        said.append(f"{shape}: {figures['dials_per_s']} dials a second, "
                    f"{figures['handshakes']} handshakes")
    return "; ".join(said)


@pytest.mark.pure
@pytest.mark.quick
def test_the_busiest_second_may_begin_at_any_sample():
    assert busiest_second([(0, 0), (0.6, 5), (1.2, 60), (1.5, 110), (3, 111)]) == 105


@pytest.mark.pure
@pytest.mark.quick
@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("round_trip_ms, most_in_c", [(0, 244), (20, 676)])
def test_only_c_may_add_its_first_searches_to_the_rate_of_dials(client, round_trip_ms, most_in_c):
    cell = Cell(client, "distinct", "resets", round_trip_ms=round_trip_ms)
    most = most_in_c if client == "c" else 100
    figures = {"lost": 0, "unserved": 0, "handshakes": 0}
    assert missed_counts(cell, {**figures, "dials_per_s": most}) == []
    assert missed_counts(cell, {**figures, "dials_per_s": most + 1}) == [
        f"dials_per_s is {most + 1}, over {most}"]


@pytest.mark.pure
@pytest.mark.quick
def test_only_a_later_group_overtakes():
    assert count_overtakers([3, 0, 12, 10]) == 0
    assert count_overtakers([0, 12, 25, 3, 10]) == 2


@pytest.mark.pure
@pytest.mark.quick
def test_a_longer_line_may_cost_a_fifth_more_for_each_hold_but_write_no_more():
    short = {"unserved": 0, "errors": 0, "writes_per_hold": 4, "client_us": 100, "client_cost": 1,
             "idle_writes": 17}
    long = {**short, "writes_per_hold": 5, "client_us": 200, "client_cost": 1.2, "idle_writes": 34}
    assert missed_bounds({200: short, 2000: long}) == []
    for name in long:
        (text,) = missed_bounds({200: short, 2000: {**long, name: long[name] + 1}})
        assert text.startswith(f"with 2000 waiters, {name} is")
