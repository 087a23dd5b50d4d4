"""Keys of one call through a keeper, from the question whether they are free to what came of it.

Their methods are steps for the keeper's desk; the call itself is made between two of them. Whoever
is interrupted ends them all the same, whether they had begun or not.
"""

from __future__ import annotations

from tenure._internal.keeper.engine import Engine
from tenure._internal.lease.holding import NOWHERE, Answer, sent_ns_of
from tenure._internal.lease.keeping import Kept
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.process import now_ns
from tenure.results import Holder, Item, Kind, Outcome, Outcomes, State


class Acquiring:
    """Keys that are to be ours. Those that are reserved for a teardown in this very process are
    answered as the node would, once the marker of their teardown stands: TEARDOWN, held by
    ourselves."""

    def __init__(self, engine: Engine, request: Request) -> None:
        self._engine = engine
        self._namespace = request.namespace or ""
        self._items = request.items
        self._ttl_ms = request.ttl_ms or 0
        self._permits = request.permits
        self._parts: list[tuple[Item, Kept, int, int]] = []  # with number and time of the write
        self._granted: list[tuple[Kept, int]] = []  # with the epoch of the acquire's end
        self._reserved: list[bool] = []
        self.outcomes = Outcomes()  # one for each key that was asked for, once they are known

    @property
    def asked(self) -> tuple[Item, ...]:
        """What the node is to be asked for."""
        return tuple(part[0] for part in self._parts)

    def begin(self) -> bool:
        """All keys at once: whoever holds some and waits for others could wait for ever."""
        keeping = self._engine.keeping
        if any(keeping.must_wait(self._namespace, item.key) for item in self._items):
            return False
        for item in self._items:
            is_reserved = keeping.is_reserved(self._namespace, item.key)
            self._reserved.append(is_reserved)
            if not is_reserved:
                sent_ns = now_ns()
                begun = keeping.acquire(self._namespace, item.key, sent_ns, self._ttl_ms)
                self._parts.append((item, *begun, sent_ns))
        return True

    def answer(self) -> None:
        """Enters ``outcomes`` in the table."""
        parts, self._parts = self._parts, []
        for (item, kept, number, sent_ns), outcome in zip(parts, self.outcomes):
            sent_ns = sent_ns_of(outcome, self._ttl_ms, sent_ns)
            answer = Answer(number, sent_ns, self._ttl_ms, self._engine.owner, outcome)
            self._engine.keeping.acquired(kept, answer, item, now_ns(), self._permits)
            if outcome.kind is Kind.GRANTED:
                self._granted.append((kept, kept.epoch))

    def fail(self, is_unknown: bool, is_interrupted: bool) -> None:
        """The caller gets no outcomes, whether they are in the table already or not."""
        parts, self._parts = self._parts, []
        for _, kept, number, _ in parts:
            kept.may_be_overtaken |= is_interrupted and not self.outcomes
            self._engine.keeping.not_acquired(kept, number, is_unknown, now_ns())
        while self._granted:
            self._engine.keeping.disown(*self._granted.pop())

    def join(self) -> Outcomes:
        """The node's answers, and between them our own."""
        answered = iter(self.outcomes)
        holder = Holder(self._engine.owner, State.DEL, 0, 0)
        return Outcomes(
            Outcome(item.key, Kind.TEARDOWN, NOWHERE, holder=holder)
            if is_reserved
            else next(answered)
            for item, is_reserved in zip(self._items, self._reserved)
        )


class Closing:
    """A key whose marker is being claimed. Until that is decided nobody here acquires it."""

    def __init__(self, engine: Engine, namespace: str, key: str) -> None:
        self._keeping = engine.keeping
        self._place = (namespace, key)
        self._closed: Kept | None = None

    def begin(self) -> bool:
        """Behind whatever is asked of it now, for that may reach the node later."""
        if self._keeping.is_busy(*self._place):
            return False
        self._closed = self._keeping.release(*self._place)
        return True

    def end(self, answer: Answer) -> None:
        """Harmless where it has ended, or never begun."""
        closed, self._closed = self._closed, None
        if closed is not None:
            self._keeping.claimed(closed, answer, now_ns())
