"""The table of a keeper beside a model of the node's, at random: what is asked takes effect at any
moment before its answer, and answers overtake each other, come behind the deadline or never."""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import Callable

import pytest

from holding_bed import TTL_MS, S, answer_of, outcome_of
from tenure import Change, ChangeKind, Item, Kind, Outcome, State
from tenure._internal.lease.holding import Standing
from tenure._internal.lease.keeping import Keeping, News

pytestmark = pytest.mark.pure

PLACE = NS, KEY = "default", "a"
PLAYS, STEPS, TTL_NS = 2000, 50, TTL_MS * 10**6


@dataclass(eq=False)
class Call:
    """One that has no answer yet."""

    work: Callable[[], Outcome]  # at the node
    end: Callable[[Outcome], None]  # here
    outcome: Outcome | None = None  # when the node has done it
    is_first: bool = False  # we did not have the key before


class Play:
    """We, a peer and, in half of them, another process under our name are after one key."""

    def __init__(self, seed: int, has_namesake: bool) -> None:
        self.random = random.Random(seed)
        self.has_namesake = has_namesake  # then no answer is lost: it may be what that has left
        self.table = Keeping()
        self.now_ns, self.calls = S, list[Call]()
        self.user, self.token, self.until_ns = "", 0, 0  # of the lease that the node has
        self.drawn = self.unheard = 0  # tokens: the newest, and one that we have not heard of
        self.told: News | None = None
        self.has = False  # so whoever uses it thinks, by his own acquires and what he is told
        self.believed = self.is_owed = False  # it has ended since, which he was not told yet

    def look(self) -> str:
        """Who has it now at the node, where all is up to ``acquire``."""
        return self.user if self.now_ns <= self.until_ns else ""

    def grant(self, user: str, kind: Kind = Kind.GRANTED) -> Outcome:
        self.drawn += 1
        self.user, self.token, self.until_ns = user, self.drawn, self.now_ns + TTL_NS
        return outcome_of(kind, self.token)

    def refuse(self, kind: Kind) -> Outcome:
        return outcome_of(kind, holder=(self.user.rstrip("2"), self.token, 1000))

    def claim(self) -> Outcome:
        return self.refuse(Kind.HELD) if self.look() == "peer" else self.grant("me")

    def renew(self, item: Item, reestablish: bool) -> Outcome:
        if not self.look():
            is_back = reestablish and item.if_token == self.token
            return self.grant("me", Kind.REESTABLISHED) if is_back else outcome_of(Kind.LAPSED)
        if self.user == "peer":
            return self.refuse(Kind.LOST)
        self.unheard = 0
        if item.if_token != self.token:
            return self.refuse(Kind.STALE)
        self.until_ns = self.now_ns + TTL_NS
        return outcome_of(Kind.RENEWED, self.token)

    def do(self, call: Call) -> Outcome:
        if call.outcome is None:
            call.is_first, call.outcome = not self.look(), call.work()
        return call.outcome

    def acquire(self) -> None:
        sent_ns = self.now_ns
        kept, number = self.table.acquire(NS, KEY, sent_ns, TTL_MS)

        def end(outcome: Outcome) -> None:
            answer = answer_of(number, sent_ns, outcome)
            self.table.acquired(kept, answer, Item(KEY), self.now_ns)
            if outcome.kind is Kind.GRANTED:
                self.has, self.is_owed = True, False

        self.calls.append(Call(self.claim, end))

    def ask(self) -> None:
        """What is due: renewals, and what came too late."""
        kept, sent_ns = self.table.all.get(PLACE), self.now_ns
        if (batch := self.table.due(sent_ns)) is not None and kept is not None:
            item, again = batch.items[0], batch.reestablish
            self.calls.append(Call(lambda: self.renew(item, again), lambda outcome: (
                self.table.renewed(kept, answer_of(kept.renewal, sent_ns, outcome), self.now_ns))))
        if (late := self.table.late(sent_ns)) is not None:
            if self.look() and late.items[0].if_token == self.token:
                assert self.user == "me", "another process has it"
                self.user, self.token = "", 0
            self.table.late_ended(late.kept[0])

    def answer(self, call: Call, is_lost: bool = False) -> None:
        """What was not done when its answer is lost never will be."""
        self.calls.remove(call)
        if not is_lost or (self.has_namesake and call.outcome is not None):
            call.end(self.do(call))
            return
        granted = call.outcome if call.outcome and call.outcome.kind is Kind.GRANTED else None
        if granted is not None and granted.token == self.token:
            self.unheard, self.user = self.token, "" if call.is_first else self.user  # settled
        call.end(outcome_of(Kind.UNAVAILABLE if self.has_namesake else Kind.UNKNOWN))

    def believes(self) -> bool:
        kept = self.table.all.get(PLACE)
        believed = kept is not None and self.now_ns < kept.shown[0]
        self.is_owed |= self.has and self.believed and not believed
        self.believed = believed
        return believed

    def tell(self) -> bool:
        if (news := self.table.news(self.now_ns)) is None:
            return False
        self.told, self.has = news, news.standing is not Standing.LOST
        assert not (self.has and self.is_owed), "the return is told, and not the loss"
        self.is_owed = False
        return True

    def step(self) -> None:
        self.believes()
        self.now_ns += self.random.choice((0, 0, 1, 10, 30)) * S // 10
        self.believes()
        self.ask()
        chance = self.random.random()
        if chance < 0.2 and not self.table.must_wait(NS, KEY):
            self.acquire()
        elif chance < 0.25:
            index, place = self.grant("peer").position.index, (NS, KEY, "peer", "me", State.OWN)
            change = Change(ChangeKind.TRANSFERRED, *place, self.token, index, 0)
            self.table.taken(change, self.now_ns)
        elif chance < 0.3 and self.has_namesake and self.look() != "peer":
            self.grant("me2")
        elif chance < 0.5:
            self.tell()
        elif self.calls:
            call = self.random.choice(self.calls)
            if chance < 0.7:
                self.do(call)
            else:
                self.answer(call, is_lost=chance < 0.8)

    def end(self) -> None:
        """Everything is answered, and told."""
        for _ in range(3):
            self.now_ns += TTL_NS // 4  # what is stuck is there at the end
            self.table.doubt_all(self.now_ns)
            self.ask()
            while self.calls:
                self.answer(self.random.choice(self.calls))
                self.ask()
        while self.tell():
            pass


@pytest.mark.parametrize("has_namesake", [False, True])
def test_in_the_end_we_believe_what_the_node_has(has_namesake: bool) -> None:
    for seed in range(PLAYS):
        play = Play(seed, has_namesake)
        for _ in range(STEPS):
            play.step()
        play.end()
        kept = play.table.all.get(PLACE)
        believes = play.believes()
        assert play.has == believes, f"seed {seed}"
        assert believes == (play.look() == "me" and play.token != play.unheard), f"seed {seed}"
        if kept is not None and play.told is not None:
            told = play.told.standing, play.told.is_final
            assert told == (kept.holding.standing, kept.holding.is_final), f"seed {seed}"
