"""What a holder believes: both sides of every deadline, answers that overtake each other, writes
whose fate is open."""

from __future__ import annotations

import pytest

from holding_bed import HELD_NS, S, TTL_MS, answer_of, outcome_of
from tenure import Kind
from tenure._internal.lease.holding import Holding, Standing
from tenure._internal.rpc.process import NEVER_NS

pytestmark = pytest.mark.pure

MS = 1_000_000


def answer(holding: Holding, sent_ns: int, kind: Kind, token: int | None = None) -> None:
    """A write that is answered at once."""
    number = holding.ask(sent_ns, TTL_MS)
    holding.answered(answer_of(number, sent_ns, outcome_of(kind, token)))


def refuse(holding: Holding, sent_ns: int, kind: Kind, holder: tuple[str, int, int]) -> None:
    number = holding.ask(sent_ns, TTL_MS)
    holding.answered(answer_of(number, sent_ns, outcome_of(kind, holder=holder)))


@pytest.fixture
def held() -> Holding:
    """With token 5 since second 1."""
    holding = Holding()
    answer(holding, S, Kind.GRANTED, 5)
    assert holding.news(S) is Standing.SAFE
    return holding


def test_it_counts_from_before_it_asked_and_ends_early(held: Holding) -> None:
    assert held.until_ns == S + HELD_NS
    assert held.news(S + HELD_NS - 1) is None
    assert held.news(S + HELD_NS) is Standing.LOST
    assert held.news(100 * S) is None and held.until_ns == 0


def test_nothing_is_believed_before_an_answer() -> None:
    holding = Holding()
    number = holding.ask(S, TTL_MS)
    assert holding.until_ns == 0
    holding.unknown(number)
    assert holding.until_ns == 0 and holding.renewal_ns(S) == NEVER_NS


def test_the_higher_position_counts_whatever_came_first(held: Holding) -> None:
    first, second = held.ask(2 * S, TTL_MS), held.ask(3 * S, TTL_MS)
    earlier, later = (outcome_of(Kind.RENEWED, 5) for _ in range(2))
    held.answered(answer_of(second, 3 * S, later))
    held.answered(answer_of(first, 2 * S, earlier))
    assert held.until_ns == 3 * S + HELD_NS
    # We renewed it, then a peer took it: told in the other order.
    renewal, claim = held.ask(4 * S, TTL_MS), held.ask(4 * S, TTL_MS)
    renewed, lost = outcome_of(Kind.RENEWED, 5), outcome_of(Kind.HELD, holder=("peer", 9, 10))
    held.answered(answer_of(claim, 4 * S, lost))
    held.answered(answer_of(renewal, 4 * S, renewed))
    assert held.until_ns == 0


def test_what_is_asked_later_counts_in_a_log_that_began_anew(held: Holding) -> None:
    earlier, later = held.ask(3 * S, TTL_MS), held.ask(4 * S, TTL_MS)
    held.answered(answer_of(later, 4 * S, outcome_of(Kind.RENEWED, 5, index=11)))
    # There the order is settled by the position again.
    held.answered(answer_of(earlier, 3 * S, outcome_of(Kind.RENEWED, 5, index=10)))
    assert held.until_ns == 4 * S + HELD_NS
    lost = outcome_of(Kind.LOST, holder=("peer", 900, 1000), index=3)
    held.answered(answer_of(held.ask(5 * S, TTL_MS), 5 * S, lost))
    assert held.until_ns == 0 and held.is_final


def test_an_open_write_may_have_shortened_it(held: Holding) -> None:
    number = held.ask(2 * S, 1000)
    assert held.until_ns == 2 * S + 990 * MS
    held.not_done(number)
    assert held.until_ns == S + HELD_NS
    held.unknown(held.ask(2 * S, 1000))
    assert held.until_ns == 2 * S + 990 * MS
    # Whatever is answered that was sent after it has seen it.
    answer(held, 2 * S + 1, Kind.RENEWED, 5)
    assert held.until_ns == 2 * S + 1 + HELD_NS


def test_what_was_asked_before_a_write_failed_has_not_seen_it(held: Holding) -> None:
    short, renewal = held.ask(2 * S, 1000), held.ask(2 * S, TTL_MS)
    held.unknown(short)
    held.answered(answer_of(renewal, 2 * S, outcome_of(Kind.RENEWED, 5)))
    assert held.until_ns == 2 * S + 990 * MS


def test_many_open_writes_are_taken_together(held: Holding) -> None:
    numbers = [held.ask(2 * S + one, 1000 if one == 0 else 2000) for one in range(16)]
    assert held.until_ns == 2 * S + 990 * MS
    for number in numbers:
        held.not_done(number)
    assert held.until_ns == S + HELD_NS


@pytest.mark.parametrize("kind", [Kind.LOST, Kind.HELD, Kind.LAPSED, Kind.STALE, Kind.GRACE])
def test_verdicts_end_it_for_good(held: Holding, kind: Kind) -> None:
    refuse(held, 2 * S, kind, ("me" if kind is Kind.STALE else "peer", 7, 10))
    assert held.news(2 * S) is Standing.LOST
    assert held.is_final and held.renewal_ns(2 * S) == NEVER_NS
    answer(held, 3 * S, Kind.RENEWED, 5)
    assert held.news(3 * S) is None


def test_a_refusal_that_names_this_lease_leaves_it(held: Holding) -> None:
    refuse(held, 2 * S, Kind.TEARDOWN, ("me", 5, TTL_MS - 1000))
    assert held.until_ns == S + HELD_NS
    held.unknown(held.ask(3 * S, 1000))  # a short write was done, and nobody heard so
    refuse(held, 3 * S + 1, Kind.LOST, ("me", 5, 500))
    assert held.until_ns == 3 * S + 1 + 495 * MS


def test_after_the_deadline_only_the_same_token_brings_it_back(held: Holding) -> None:
    assert held.news(20 * S) is Standing.LOST
    answer(held, 20 * S, Kind.RENEWED, 5)
    assert held.news(20 * S) is Standing.SAFE
    assert held.news(40 * S) is Standing.LOST
    answer(held, 40 * S, Kind.REESTABLISHED, 8)
    assert held.news(40 * S) is None and held.until_ns == 0


def test_a_grant_that_is_over_when_it_is_heard_of_is_lost() -> None:
    """Whoever is granted it hears so; a peer took it, as another acquire has heard."""
    holding = Holding()
    first, second = holding.ask(S, TTL_MS), holding.ask(S, TTL_MS)
    granted, held = outcome_of(Kind.GRANTED, 5), outcome_of(Kind.HELD, holder=("peer", 6, 1000))
    holding.answered(answer_of(second, S, held))
    assert holding.news(S) is None
    holding.answered(answer_of(first, S, granted))
    assert holding.news(S) is Standing.LOST
    assert holding.is_final and holding.told_token == 5 and holding.until_ns == 0


def test_a_loss_is_told_behind_another_and_a_grant(held: Holding) -> None:
    """Though nobody was told of that, for the process stood still."""
    assert held.news(20 * S) is Standing.LOST
    answer(held, 20 * S, Kind.GRANTED, 8)
    held.expire(30 * S)
    answer(held, 30 * S, Kind.RENEWED, 8)
    assert held.news(30 * S) is Standing.LOST
    assert held.news(30 * S) is Standing.SAFE


def test_a_loss_is_told_behind_a_grant_that_was_overtaken(held: Holding) -> None:
    """Likewise, where that grant was an older one than what is held."""
    older = held.ask(2 * S, TTL_MS)
    assert held.news(20 * S) is Standing.LOST
    answer(held, 20 * S, Kind.RENEWED, 5)
    held.answered(answer_of(older, 2 * S, outcome_of(Kind.GRANTED, 4, index=0)))
    held.expire(30 * S)
    answer(held, 30 * S, Kind.RENEWED, 5)
    assert held.news(30 * S) is Standing.LOST


def test_a_failed_renewal_is_jeopardy(held: Holding) -> None:
    held.unknown(held.ask(2 * S, TTL_MS))
    assert held.news(2 * S) is Standing.JEOPARDY
    assert held.until_ns > 2 * S
    answer(held, 3 * S, Kind.RENEWED, 5)
    assert held.news(3 * S) is Standing.SAFE


def test_what_was_let_go_does_not_come_back(held: Holding) -> None:
    renewal = held.ask(2 * S, TTL_MS)
    held.let_go()
    held.answered(answer_of(renewal, 2 * S, outcome_of(Kind.RENEWED, 5)))
    assert held.until_ns == 0
    answer(held, 3 * S, Kind.GRANTED, 9)
    assert held.until_ns == 3 * S + HELD_NS


def test_renewals_keep_their_schedule(held: Holding) -> None:
    period_ns = TTL_MS * MS // 3
    due_ns = S + period_ns
    assert held.renewal_ns(S) == due_ns
    answer(held, due_ns + 7, Kind.RENEWED, 5)  # a little late: the next one is not
    assert held.renewal_ns(due_ns + 7) == S + 2 * period_ns
    # Behind a pause it is the next one that can be kept.
    assert held.renewal_ns(S + 4 * period_ns) == S + 5 * period_ns
