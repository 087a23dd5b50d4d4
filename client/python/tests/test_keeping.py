"""The table of a keeper: who is renewed when, what is told, who excludes whom."""

from __future__ import annotations

import pytest

from holding_bed import HELD_NS, S, TTL_MS, answer_of, outcome_of
from tenure import Change, ChangeKind, Item, Kind, Outcome, State
from tenure._internal.lease.holding import Standing
from tenure._internal.lease.keeping import BATCH_LEN_MAX, Keeping, Kept, Mark
from tenure._internal.rpc.process import NEVER_NS
from tenure._internal.rpc.schedule import Schedule

pytestmark = pytest.mark.pure

NS = "default"


class Table(Keeping):
    """One that is asked and answered at once."""

    def grant(self, key: str, token: int, now_ns: int, item: Item = Item("a", meta=b"url")) -> Kept:
        kept, number = self.acquire(NS, key, now_ns, TTL_MS)
        answer = answer_of(number, now_ns, outcome_of(Kind.GRANTED, token))
        self.acquired(kept, answer, item, now_ns)
        return kept

    def renew(self, now_ns: int, outcome: Outcome | None) -> int:
        """What is due gets that answer, None: it may have been done; returns how many were."""
        batch = self.due(now_ns)
        if batch is None:
            return 0
        for kept in batch.kept:
            if outcome is None:
                self.not_renewed(kept, True, now_ns)
            else:
                self.renewed(kept, answer_of(kept.renewal, now_ns, outcome), now_ns)
        return len(batch.kept)

    def told(self, now_ns: int) -> list[tuple[Standing, bool]]:
        """All that is new, and whether it is final."""
        news = []
        while (one := self.news(now_ns)) is not None:
            news.append((one.standing, one.is_final))
        return news


SAFE, JEOPARDY = (Standing.SAFE, False), (Standing.JEOPARDY, False)
OVERDUE, LOST = (Standing.LOST, False), (Standing.LOST, True)


@pytest.fixture
def table() -> Table:
    """"a" is held with token 5 since second 1, which was told."""
    table = Table()
    table.grant("a", 5, S)
    assert table.told(S) == [SAFE]
    return table


def renewed() -> Outcome:
    return outcome_of(Kind.RENEWED, 5)


def stale(token: int) -> Outcome:
    return outcome_of(Kind.STALE, holder=("me", token, 1000))


def test_each_third_is_renewed_however_long_answers_take(table: Table) -> None:
    period_ns = TTL_MS * 1_000_000 // 3
    assert table.renew(3 * S, renewed()) == 0
    for number in range(1, 10):
        due_ns = S + number * period_ns
        assert table.next_renewal_ns == due_ns
        assert table.renew(due_ns + number % 3 * S, renewed()) == 1
        assert table.renew(due_ns + number % 3 * S, renewed()) == 0
    assert table.told(31 * S) == []


def test_who_is_due_soon_is_taken_along_but_no_other_group() -> None:
    table = Table()
    for number in range(100):
        table.grant(f"k{number}", 5, S + number * S // 200)
    late, _ = table.acquire("elsewhere", "a", S, TTL_MS)
    table.acquired(late, answer_of(1, S, outcome_of(Kind.GRANTED, 5)), Item("a"), S)
    first_ns = table.next_renewal_ns
    assert sorted((table.renew(first_ns, renewed()), table.renew(first_ns, renewed()))) == [1, 100]
    assert table.renew(first_ns, renewed()) == 0


def test_a_call_is_no_longer_than_a_message() -> None:
    table = Table()
    meta = b"x" * 1000
    for number in range(6000):
        table.grant(f"k{number}", 5, S, Item("", meta=meta))
    counts = []
    while (count := table.renew(5 * S, outcome_of(Kind.LAPSED))) > 0 and len(counts) < 100:
        counts.append(count)
    assert sum(counts) == 2 * 6000  # asked, then to be established again
    assert max(counts) * len(meta) <= BATCH_LEN_MAX


def test_danger_loss_and_return_are_told_once(table: Table) -> None:
    assert table.renew(5 * S, None) == 1
    assert table.told(5 * S) == [JEOPARDY]
    assert table.renew(9 * S, None) == 1
    assert table.told(9 * S) == [] and table.next_news_ns == S + HELD_NS
    assert table.told(13 * S) == [OVERDUE]
    assert table.renew(13 * S, renewed()) == 1
    assert table.told(13 * S) == [SAFE]
    lost = outcome_of(Kind.LOST, holder=("peer", 6, 1000))
    assert table.renew(17 * S, lost) == 1
    assert table.told(17 * S) == [LOST]
    assert table.next_renewal_ns == NEVER_NS  # no more to ask


def test_what_the_table_has_lost_is_established_again(table: Table) -> None:
    assert table.renew(5 * S, outcome_of(Kind.LAPSED)) == 1
    assert table.told(5 * S) == [JEOPARDY]
    batch = table.due(5 * S)  # at once
    assert batch is not None and batch.reestablish
    assert batch.items == [Item("a", 5, b"url", None)]
    table.not_renewed(batch.kept[0], False, 5 * S)
    assert 5 * S < table.next_renewal_ns <= 6 * S  # soon, not at once
    assert table.renew(6 * S, outcome_of(Kind.LAPSED)) == 1
    assert table.renew(6 * S, outcome_of(Kind.REESTABLISHED, 8)) == 1
    assert table.told(6 * S) == [SAFE]
    # Somebody had it between the two questions: it is not lost by the table but by us.
    due_ns = table.next_renewal_ns
    assert table.renew(due_ns, outcome_of(Kind.LAPSED)) == 1
    assert table.renew(due_ns, outcome_of(Kind.LAPSED)) == 1
    assert table.told(due_ns) == [LOST]


def test_after_its_deadline_nothing_is_established_again(table: Table) -> None:
    assert table.renew(10 * S, outcome_of(Kind.LAPSED)) == 1
    assert table.told(13 * S) == [OVERDUE]
    batch = table.due(17 * S)
    assert batch is not None and not batch.reestablish


def test_a_loss_is_told_before_the_return(table: Table) -> None:
    """The process stood still, or whoever listens did: it was not ours for a while."""
    assert table.renew(14 * S, renewed()) == 1
    assert table.told(14 * S) == [OVERDUE, SAFE]


@pytest.mark.parametrize("asked_ns", [9 * S, 14 * S])
def test_what_has_ended_unheard_is_not_established_again(table: Table, asked_ns: int) -> None:
    assert table.renew(asked_ns, outcome_of(Kind.LAPSED)) == 1
    if asked_ns < S + HELD_NS:
        batch, again = table.due(14 * S), outcome_of(Kind.LAPSED)
        assert batch is not None and not batch.reestablish
        table.renewed(batch.kept[0], answer_of(batch.kept[0].renewal, 14 * S, again), 14 * S)
    assert table.next_renewal_ns == NEVER_NS
    assert table.told(14 * S) == [LOST]


@pytest.mark.parametrize("is_refused", [False, True])
def test_what_ended_during_an_acquire_is_lost(table: Table, is_refused: bool) -> None:
    """A second acquire with a TTL of one second would have shortened it, and the process stood
    still for longer than that: nobody may have believed in it since, though that was not done."""
    kept, number = table.acquire(NS, "a", 2 * S, 1000)
    assert kept.shown[0] < 3 * S
    if is_refused:
        refused = outcome_of(Kind.TEARDOWN, holder=("me", 5, 7000))
        table.acquired(kept, answer_of(number, 2 * S, refused), Item("a"), 4 * S)
    else:
        table.not_acquired(kept, number, False, 4 * S)
    assert kept.shown[0] == 0 and table.told(4 * S) == [OVERDUE]
    assert table.renew(5 * S, renewed()) == 1
    assert table.told(5 * S) == [SAFE]


def test_another_token_is_told(table: Table) -> None:
    """It was back before anybody looked, and whatever it guards refuses the token of before."""
    assert table.renew(5 * S, outcome_of(Kind.LAPSED)) == 1
    assert table.renew(5 * S, outcome_of(Kind.REESTABLISHED, 8)) == 1
    news = table.news(5 * S)
    assert news is not None and (news.standing, news.token) == (Standing.SAFE, 8)
    table.grant("a", 9, 6 * S)  # which concerns whoever else here uses it
    assert table.told(6 * S) == [SAFE]


def test_what_comes_back_too_late_is_let_go(table: Table) -> None:
    """Established again before the deadline, and answered behind it: nobody believes in that one,
    and it would keep everybody out."""
    assert table.renew(10 * S, outcome_of(Kind.LAPSED)) == 1
    batch = table.due(10 * S)
    assert batch is not None and batch.reestablish and table.late(10 * S) is None
    [kept] = batch.kept
    again = outcome_of(Kind.REESTABLISHED, 8)
    table.renewed(kept, answer_of(kept.renewal, 10 * S, again), 11 * S)
    late = table.late(11 * S)
    assert late is not None and late.is_late and late.items == [Item("a", 8)]
    news = table.news(11 * S)
    assert news is not None and news.is_final and table.must_wait(NS, "a")
    assert table.drop(NS, "a", news.epoch) is kept  # which need not wait
    table.dropped(kept)
    assert table.all and table.late(11 * S) is None
    table.late_ended(kept)
    assert not table.all


def test_what_may_have_come_back_unheard_is_let_go_unless_it_is_acquired(table: Table) -> None:
    assert table.renew(10 * S, outcome_of(Kind.LAPSED)) == 1
    assert table.renew(10 * S, None) == 1
    assert table.renew(14 * S, stale(8)) == 1
    kept, number = table.acquire(NS, "a", 14 * S, TTL_MS)
    assert table.late(14 * S) is None  # it may be granted once more
    table.not_acquired(kept, number, False, 14 * S)
    late = table.late(14 * S)
    assert late is not None and late.items == [Item("a", 8)]
    table.late_ended(kept)
    table.grant("a", 9, 15 * S)
    assert table.late(15 * S) is None and kept.holding.is_held


def test_a_leftover_that_is_found_again_is_let_go_by_one_call_at_a_time(table: Table) -> None:
    """A renewal that is sent beside the release still finds the lease."""
    kept, number = table.acquire(NS, "a", 10 * S, TTL_MS)
    table.not_acquired(kept, number, True, 10 * S)
    assert table.due(10 * S) is not None
    table.renewed(kept, answer_of(kept.renewal, 10 * S, stale(9)), 10 * S)
    kept.leftover, table._late[NS] = 9, {kept: None}  # as after an answer out of order
    assert table.due(10 * S) is not None and table.late(10 * S) is not None
    table.renewed(kept, answer_of(kept.renewal, 10 * S, outcome_of(Kind.RENEWED, 9)), 30 * S)
    assert table.late(30 * S) is None and table.must_wait(NS, "a")
    table.late_ended(kept)
    table.released(table.release(NS, "a"), is_refused=False)
    assert not table.all and table.late(30 * S) is None


def test_what_is_renewed_too_late_is_let_go(table: Table) -> None:
    """It was drawn by an acquire without an answer, and heard of in time."""
    kept, number = table.acquire(NS, "a", 5 * S, TTL_MS)
    table.not_acquired(kept, number, True, 5 * S)
    assert table.renew(10 * S, stale(9)) == 1
    assert table.due(10 * S) is not None
    again = outcome_of(Kind.RENEWED, 9)
    table.renewed(kept, answer_of(kept.renewal, 10 * S, again), 11 * S)
    assert table.told(11 * S) == [LOST]
    late = table.late(11 * S)
    assert late is not None and late.items == [Item("a", 9)]


def test_a_grant_is_heard_behind_its_own_renewal(table: Table) -> None:
    """The same, but that another acquire is answered at last: its caller has what was extended."""
    _, lost = table.acquire(NS, "a", 10 * S, TTL_MS)
    kept, number = table.acquire(NS, "a", 10 * S, TTL_MS)
    table.not_acquired(kept, lost, True, 10 * S)
    granted = answer_of(number, 10 * S, outcome_of(Kind.GRANTED, 9))
    assert table.renew(10 * S, stale(9)) == 1
    assert table.due(10 * S) is not None
    again = outcome_of(Kind.RENEWED, 9)
    table.renewed(kept, answer_of(kept.renewal, 10 * S, again), 11 * S)
    table.acquired(kept, granted, Item("a"), 11 * S)
    assert kept.holding.is_held and table.told(11 * S) == [SAFE]
    assert table.late(11 * S) is None


def test_what_is_elsewhere_is_not_taken_for_ours(table: Table) -> None:
    """Our acquire was running, and was not done."""
    kept, number = table.acquire(NS, "a", 5 * S, TTL_MS)
    assert table.renew(5 * S, stale(9)) == 1
    table.not_acquired(kept, number, False, 5 * S)
    assert table.renew(6 * S, stale(9)) == 1
    assert table.told(6 * S) == [LOST] and table.late(6 * S) is None


def test_a_running_acquire_tells_whose_a_lost_lease_is(table: Table) -> None:
    """It drew that token, and its answer is read behind the renewal's. Or it was not done, and that
    lease is of another process under our name, which nobody here may let go."""
    assert table.told(14 * S) == [OVERDUE]
    kept, number = table.acquire(NS, "a", 20 * S, TTL_MS)
    assert table.renew(20 * S, stale(9)) == 1
    table.not_acquired(kept, number, False, 20 * S)
    assert table.late(20 * S) is None and table.told(20 * S) == [OVERDUE]
    kept, number = table.acquire(NS, "a", 21 * S, TTL_MS)
    granted = outcome_of(Kind.GRANTED, 10)
    assert table.renew(21 * S, stale(10)) == 1
    table.acquired(kept, answer_of(number, 21 * S, granted), Item("a"), 21 * S)
    assert kept.shown[0] == 21 * S + HELD_NS and table.told(21 * S) == [SAFE]
    assert table.late(21 * S) is None and table.next_renewal_ns < NEVER_NS


def test_a_cluster_made_anew_is_believed(table: Table) -> None:
    again = outcome_of(Kind.REESTABLISHED, 900, index=2)
    assert table.renew(5 * S, outcome_of(Kind.LAPSED, index=1)) == 1
    assert table.renew(5 * S, again) == 1
    assert table.all[NS, "a"].shown == (5 * S + HELD_NS, Mark.NONE)


def test_a_grant_after_a_recovery_counts_whole(table: Table) -> None:
    assert table.renew(5 * S, outcome_of(Kind.RENEWED, 5, index=1)) == 1
    kept, number = table.acquire(NS, "a", 6 * S, TTL_MS)
    granted = outcome_of(Kind.GRANTED, 900, index=2)
    table.acquired(kept, answer_of(number, 6 * S, granted), Item("a", meta=b"new"), 6 * S)
    assert kept.meta == b"new" and kept.shown[0] == 6 * S + HELD_NS


def test_what_the_old_log_says_is_overtaken(table: Table) -> None:
    """An acquire was granted it, or refused it, before a restore, which begins at a lower index;
    that is heard of behind an answer from after it."""
    kept, first = table.acquire(NS, "a", 5 * S, TTL_MS)
    _, second = table.acquire(NS, "a", 5 * S, TTL_MS)
    granted, held = outcome_of(Kind.GRANTED, 8), outcome_of(Kind.HELD, holder=("peer", 9, 1000))
    assert table.renew(5 * S, outcome_of(Kind.LOST, holder=("peer", 900, 1000), index=40)) == 1
    table.acquired(kept, answer_of(first, 5 * S, granted), Item("a"), 5 * S)
    assert kept.shown[0] == 0
    _, third = table.acquire(NS, "a", 6 * S, TTL_MS)
    again = outcome_of(Kind.GRANTED, 901, index=41)
    table.acquired(kept, answer_of(third, 6 * S, again), Item("a"), 6 * S)
    table.acquired(kept, answer_of(second, 5 * S, held), Item("a"), 6 * S)
    assert kept.shown[0] == 6 * S + HELD_NS


def test_a_grant_from_before_a_loss_is_not_believed(table: Table) -> None:
    kept, number = table.acquire(NS, "a", 5 * S, TTL_MS)
    granted = answer_of(number, 5 * S, outcome_of(Kind.GRANTED, 6))
    assert table.renew(5 * S, outcome_of(Kind.LOST, holder=("peer", 7, 1000))) == 1
    table.acquired(kept, granted, Item("a"), 5 * S)  # which is heard of now
    assert table.told(5 * S) == [LOST] and not kept.holding.is_held


def test_a_grant_from_before_nobody_had_it_is_not_believed() -> None:
    """A peer has taken the key and released it, and another acquire was answered first."""
    table = Table()
    kept, first = table.acquire(NS, "a", S, TTL_MS)
    _, second = table.acquire(NS, "a", S, TTL_MS)
    granted = answer_of(first, S, outcome_of(Kind.GRANTED, 17))
    table.acquired(kept, answer_of(second, S, outcome_of(Kind.GRACE)), Item("a"), S)
    table.acquired(kept, granted, Item("a"), S)
    assert kept.shown[0] == 0


@pytest.mark.parametrize("kind", [Kind.GRACE, Kind.LAPSED])
def test_a_grant_from_before_the_table_lost_it_is_in_doubt(table: Table, kind: Kind) -> None:
    """Heard by an acquire or by a renewal, while the lease of before is believed."""
    kept, number = table.acquire(NS, "a", 5 * S, TTL_MS)
    granted = answer_of(number, 5 * S, outcome_of(Kind.GRANTED, 17))
    if kind is Kind.GRACE:
        _, second = table.acquire(NS, "a", 5 * S, TTL_MS)
        table.acquired(kept, answer_of(second, 5 * S, outcome_of(kind)), Item("a"), 5 * S)
    else:
        assert table.renew(5 * S, outcome_of(kind)) == 1
    table.acquired(kept, granted, Item("a"), 5 * S)
    assert table.next_renewal_ns <= 5 * S
    assert table.renew(5 * S, outcome_of(Kind.LOST, holder=("peer", 19, 1000))) == 1
    assert table.told(5 * S) == [LOST]


def test_a_lease_in_doubt_is_renewed_at_once(table: Table) -> None:
    """By what somebody else has seen, as far as that is news."""
    lost = outcome_of(Kind.LOST, holder=("peer", 6, 1000))
    due_ns = table.next_renewal_ns
    table.doubt(NS, "a", table.all[NS, "a"].holding.position, 2 * S)
    table.doubt(NS, "b", lost.position, 2 * S)
    assert table.next_renewal_ns == due_ns
    table.doubt(NS, "a", lost.position, 2 * S)
    assert table.renew(2 * S, lost) == 1
    assert table.told(2 * S) == [LOST]
    table.doubt_all(3 * S)
    assert table.next_renewal_ns == NEVER_NS  # what is lost is not in doubt


LATER = 1_000_000  # an index behind all that is granted here


def taken(index: int) -> Change:
    """By a peer, with token 6."""
    return Change(ChangeKind.TRANSFERRED, NS, "a", "peer", "me", State.OWN, 6, index, 0)


@pytest.mark.parametrize("index", [LATER, 2])  # 2: the log began anew
@pytest.mark.parametrize("kind", [Kind.RENEWED, Kind.LOST, Kind.UNAVAILABLE, Kind.UNKNOWN])
def test_who_is_taken_from_asks_nobody(table: Table, kind: Kind, index: int) -> None:
    """Whatever comes of a renewal that is under way."""
    batch = table.due(5 * S)
    assert batch is not None
    (kept,) = batch.kept
    table.taken(taken(index), 5 * S)
    assert table.told(5 * S) == [LOST] and kept.shown[0] == 0
    token = 5 if kind is Kind.RENEWED else None
    outcome = outcome_of(kind, token, index=index - 1 if token else index + 1)
    table.renewed(kept, answer_of(kept.renewal, 5 * S, outcome), 5 * S)
    assert table.told(5 * S) == [] and kept.shown[0] == 0


def test_a_final_loss_is_told_behind_another(table: Table) -> None:
    """It was back, and taken, before its listener had time."""
    assert table.told(14 * S) == [OVERDUE]
    assert table.renew(17 * S, renewed()) == 1
    table.taken(taken(LATER), 17 * S)
    assert table.told(17 * S) == [LOST]


def test_a_later_grant_of_ours_is_not_taken(table: Table) -> None:
    """A watch may repeat what it has told."""
    table.taken(taken(LATER), 2 * S)
    assert table.told(2 * S) == [LOST]
    kept, number = table.acquire(NS, "a", 3 * S, TTL_MS)
    granted = outcome_of(Kind.GRANTED, 7, index=LATER + 1)
    table.acquired(kept, answer_of(number, 3 * S, granted), Item("a"), 3 * S)
    due_ns = table.next_renewal_ns
    table.taken(taken(LATER), 3 * S)
    assert table.told(3 * S) == [SAFE] and table.next_renewal_ns == due_ns


def test_who_may_have_it_again_asks(table: Table) -> None:
    kept, number = table.acquire(NS, "a", 2 * S, TTL_MS)
    table.taken(taken(LATER), 2 * S)
    assert kept.holding.is_held and table.next_renewal_ns == 2 * S
    table.not_acquired(kept, number, True, 2 * S)
    table.taken(taken(LATER + 1), 3 * S)
    assert kept.holding.is_held and table.next_renewal_ns == 3 * S


def test_a_grant_to_our_name_from_elsewhere_is_a_doubt(table: Table) -> None:
    """Another process may let the key go long before our next renewal. Our own acquires are no
    doubt, whether they are heard of before the answer or behind it."""
    kept, number = table.acquire(NS, "a", 2 * S, TTL_MS)
    granted = outcome_of(Kind.GRANTED, 6)
    table.regranted(NS, "a", granted.position, 2 * S)
    table.acquired(kept, answer_of(number, 2 * S, granted), Item("a"), 2 * S)
    table.regranted(NS, "a", granted.position, 2 * S)
    assert table.next_renewal_ns > 5 * S
    kept, number = table.acquire(NS, "a", 3 * S, TTL_MS)
    granted, elsewhere = outcome_of(Kind.GRANTED, 7), stale(9)
    table.regranted(NS, "a", elsewhere.position, 3 * S)
    assert table.next_renewal_ns > 5 * S  # it may be that one
    table.acquired(kept, answer_of(number, 3 * S, granted), Item("a"), 3 * S)
    assert table.next_renewal_ns <= 3 * S  # and is not
    table.grant("a", 8, 4 * S)
    assert table.next_renewal_ns > 5 * S
    table.regranted(NS, "a", outcome_of(Kind.GRANTED, 9).position, 4 * S)
    assert table.renew(4 * S, stale(9)) == 1
    assert table.told(4 * S) == [LOST]


def test_a_doubt_outlasts_what_is_under_way(table: Table) -> None:
    kept, number = table.acquire(NS, "a", 2 * S, TTL_MS)
    granted, taken = outcome_of(Kind.GRANTED, 6), outcome_of(Kind.LOST, holder=("peer", 7, 1000))
    table.doubt(NS, "a", taken.position, 2 * S)
    table.acquired(kept, answer_of(number, 2 * S, granted), Item("a"), 2 * S)
    assert table.next_renewal_ns == 2 * S  # it was granted before that
    batch = table.due(2 * S)
    assert batch is not None
    # The log began anew: what is known stands at a higher index, and what is asked for does not.
    table.doubt(NS, "a", outcome_of(Kind.LOST, index=2).position, 3 * S)
    renewed = outcome_of(Kind.RENEWED, 6, index=1)
    table.renewed(kept, answer_of(kept.renewal, 2 * S, renewed), 3 * S)
    assert table.next_renewal_ns == 3 * S


def test_another_token_is_a_loss_unless_it_may_be_ours(table: Table) -> None:
    kept, number = table.acquire(NS, "a", 4 * S, TTL_MS)
    table.not_acquired(kept, number, True, 4 * S)  # it may have been done
    assert table.told(4 * S) == [JEOPARDY]
    assert table.renew(5 * S, stale(9)) == 1
    assert kept.token == 9
    assert table.renew(5 * S, outcome_of(Kind.RENEWED, 9)) == 1  # at once
    assert table.told(5 * S) == [SAFE]
    assert table.renew(9 * S, stale(12)) == 1  # nobody here can have drawn that one
    assert table.told(9 * S) == [LOST]


def test_a_lost_acquire_excuses_one_token(table: Table) -> None:
    """Ours was done, and a later one of another process under our name."""
    kept, number = table.acquire(NS, "a", 4 * S, TTL_MS)
    table.not_acquired(kept, number, True, 4 * S)
    assert table.renew(4 * S, stale(9)) == 1
    table.taken(taken(LATER), 4 * S)  # by token 6, before ours
    assert kept.holding.is_held and kept.token == 9
    assert table.renew(4 * S, outcome_of(Kind.UNAVAILABLE)) == 1
    assert table.renew(5 * S, stale(12)) == 1
    assert table.told(5 * S) == [LOST] and table.late(5 * S) is None


def test_what_may_have_been_shortened_is_renewed_at_once(table: Table) -> None:
    """The claim was done, and has left a second of the lease; the next renewal was due in two."""
    kept, number = table.acquire(NS, "a", 2 * S, 1000)
    table.not_acquired(kept, number, True, 2 * S)
    assert kept.shown[0] < 3 * S
    assert table.renew(2 * S, stale(9)) == 1
    assert table.renew(2 * S, outcome_of(Kind.RENEWED, 9)) == 1
    assert kept.shown[0] == 2 * S + HELD_NS
    # What is lost for good nobody asks for, however an acquire ends.
    assert table.renew(table.next_renewal_ns, stale(12)) == 1
    kept, number = table.acquire(NS, "a", 6 * S, 1000)
    table.not_acquired(kept, number, True, 6 * S)
    assert table.next_renewal_ns == NEVER_NS


def test_so_it_may_be_where_an_acquire_failed_during_a_renewal(table: Table) -> None:
    kept, number = table.acquire(NS, "a", 5 * S, TTL_MS)
    assert table.due(5 * S) is not None
    table.not_acquired(kept, number, True, 5 * S)
    table.renewed(kept, answer_of(kept.renewal, 5 * S, renewed()), 5 * S)  # which came before it
    assert table.renew(table.next_renewal_ns, stale(9)) == 1
    assert kept.token == 9 and kept.holding.is_held


def test_so_it_may_be_where_it_was_established_again_unheard(table: Table) -> None:
    assert table.renew(5 * S, outcome_of(Kind.LAPSED)) == 1
    assert table.renew(5 * S, None) == 1
    due_ns = table.next_renewal_ns
    assert table.renew(due_ns, stale(9)) == 1
    assert table.told(due_ns) == [JEOPARDY]
    assert table.renew(due_ns, outcome_of(Kind.RENEWED, 9)) == 1
    assert table.told(due_ns) == [SAFE]


def test_a_verdict_counts_until_the_next_acquire(table: Table) -> None:
    assert table.renew(5 * S, outcome_of(Kind.LOST, holder=("peer", 6, 1000))) == 1
    first = table.news(5 * S)
    assert first is not None
    kept, number = table.acquire(NS, "a", 6 * S, TTL_MS)
    assert table.drop(NS, "a", first.epoch) is None  # it has begun
    table.not_acquired(kept, number, False, 6 * S)
    assert table.drop(NS, "a", first.epoch) is None  # and ended, who knows how
    again = table.news(6 * S)  # so the loss is told again
    assert again is not None and again.standing is Standing.LOST
    assert table.drop(NS, "a", again.epoch) is kept and table.must_wait(NS, "a")
    assert table.drop(NS, "a", again.epoch) is None
    table.dropped(kept)
    assert not table.all


def test_a_release_ends_belief_before_it_is_sent(table: Table) -> None:
    for is_refused in (True, False):
        kept = table.release(NS, "a")
        assert table.is_busy(NS, "a") and table.must_wait(NS, "a")
        assert kept.shown[0] == 0 and table.due(9 * S) is None
        table.released(kept, is_refused)
        assert bool(table.all) is is_refused


def test_an_answer_revives_nothing_that_was_released(table: Table) -> None:
    batch = table.due(5 * S)
    assert batch is not None
    [kept] = batch.kept
    table.released(table.release(NS, "a"), False)
    assert table.all  # until the answer is there
    table.renewed(kept, answer_of(kept.renewal, 5 * S, renewed()), 5 * S)
    assert not table.all


def test_what_it_never_had_is_forgotten() -> None:
    table = Table()
    kept, number = table.acquire(NS, "b", S, TTL_MS)
    refused = outcome_of(Kind.HELD, holder=("peer", 9, 1000))
    table.acquired(kept, answer_of(number, S, refused), Item("b"), S)
    assert not table.all
    assert (table.next_renewal_ns, table.next_news_ns) == (NEVER_NS, NEVER_NS)


def test_reserving_and_acquiring_exclude_each_other() -> None:
    table = Table()
    kept, number = table.acquire(NS, "a", S, TTL_MS)
    assert table.ask_idle(NS, "a") is None
    table.not_acquired(kept, number, False, S)
    asked = table.ask_idle(NS, "a")  # one that nobody here has
    assert asked is not None and table.must_wait(NS, "a") and not table.is_reserved(NS, "a")
    assert table.ask_idle(NS, "a") is None
    table.mark(asked, Mark.RESERVED)
    assert table.is_reserved(NS, "a") and not table.must_wait(NS, "a")
    assert table.ask_idle(NS, "a") is None
    assert table.release(NS, "a") is asked  # its teardown is claimed
    assert table.is_reserved(NS, "a") and not table.must_wait(NS, "a")
    table.released(asked, False)
    table.mark(asked, Mark.NONE)
    assert not table.all


def test_a_marker_that_may_have_been_claimed_shortens_belief(table: Table) -> None:
    kept = table.ask_idle(NS, "a")
    assert kept is not None and table.release(NS, "a") is kept
    unknown = answer_of(0, 2 * S, outcome_of(Kind.UNKNOWN))
    unknown.ttl_ms = 1000
    table.claimed(kept, unknown, 2 * S)
    assert kept.shown[0] == 2 * S + 990_000_000
    assert table.renew(2 * S, renewed()) == 1  # at once
    assert kept.shown[0] == 2 * S + HELD_NS


def test_what_is_reserved_is_renewed_until_it_is_torn_down(table: Table) -> None:
    kept = table.ask_idle(NS, "a")
    assert kept is not None
    table.mark(kept, Mark.RESERVED)
    assert table.renew(5 * S, renewed()) == 1
    assert kept.shown == (5 * S + HELD_NS, Mark.RESERVED)
    batch = table.due(9 * S)
    assert batch is not None
    table.released(table.release(NS, "a"), False)
    table.not_renewed(kept, False, 9 * S)
    assert table.next_renewal_ns == NEVER_NS


def test_a_schedule_forgets_where_things_were() -> None:
    schedule: Schedule[str] = Schedule()
    for at_ns in range(10_000):
        schedule.move("a", 20_000 - at_ns)
        schedule.move("b", 30_000 + at_ns)
    assert schedule.first() == (10_001, "a")
    assert len(schedule._heap) < 100
    schedule.remove("a")
    assert schedule.first() == (39_999, "b") and len(schedule) == 1
    schedule.remove("b")
    assert schedule.first() is None
