"""The keeper: holds leases for as long as this process lives, and knows which it holds."""

from __future__ import annotations

import contextlib
from types import TracebackType
from typing import Callable

from tenure import answers, rules
from tenure.acquiring import Acquiring
from tenure.client import Client, Keys, items_of
from tenure.engine import Engine, Listener
from tenure.errors import InvalidError, TenureError, UnknownError
from tenure.events import Verdict
from tenure.holding import NEVER_NS
from tenure.keeping import Kept, Mark
from tenure.process import now_ns
from tenure.protocol import Request, Result
from tenure.releasing import Release
from tenure.reservation import Reservation
from tenure.results import Item, Outcome, Outcomes
from tenure.session import NS_PER_MS, not_submitted
from tenure.shutdown import Ending, Stop

_UNDO_MS_MIN = 40  # for releasing what an interrupted acquire was granted, as a call does
_UNDO_MS_MAX = 1000


class Keeper:
    """Renews what is acquired through it, each third of the TTL, on threads of its own.

    What a table has lost is established again, with its metadata. What somebody takes is told when
    it happens, for the keeper watches. Whoever asks whether a lease is still held gets an answer
    without a round trip, and never yes once somebody else can have been granted the key, but for a
    ``take`` that the keeper has not heard of yet::

        with tenure.Client(namespace="sandboxes") as client, tenure.Keeper(client) as keeper:
            if keeper.claim("sandbox-1", ttl_ms=30_000).ok:
                ...
                assert keeper.holds("sandbox-1")

    A lease is the process's, not a thread's: two threads that acquire one key both have it. A
    release and an acquire of one key wait for each other. A child process inherits no lease: there
    acquires raise InvalidError, and questions are answered with no.

    All methods may be called from any thread, and from ``on_event``, also ``close``.
    Signal handlers may ask ``holds``; for the rest they set a flag. Errors are those of the client.
    An acquire that raises, KeyboardInterrupt included, releases what it alone was granted.

    Args:
        client: which must live on; leases are its owner's.
        on_event: is called with each ``Event``, one after the other, on a thread of the keeper. A
            lease that was lost for good stays known until it is dropped, released or acquired
            again; without a listener it is forgotten.
    """

    def __init__(self, client: Client, *, on_event: Listener | None = None) -> None:
        self._client = client
        self._engine = Engine(client, on_event)
        self._engine.start()

    def __enter__(self) -> Keeper:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    @property
    def is_closed(self) -> bool:
        """Its threads have ended, or are another process's: it holds nothing."""
        return not self._engine.is_ours or self._engine.desk.ended.is_open

    def close(self) -> None:
        """Ends the threads, behind a renewal and an event that are under way; the one that watches
        may stay for a few seconds, and does nothing. No reservation may be left. Releases nothing:
        leases end with their TTL, or see ``Client.shutdown``."""
        if self._engine.is_ours:
            self._engine.stop(NEVER_NS)

    def end(self, end_ns: int, stop: Stop | None) -> int:
        """For ``Client.shutdown``: closes it and lets go what it holds, until that instant. Where
        its threads hang it is not closed, and may be ended again."""
        if not self._engine.is_ours:
            return 0
        is_stopped = self._engine.stop(end_ns)
        known = list(self._engine.keeping.all.values())
        held = sorted((kept for kept in known if now_ns() < kept.shown[0]), key=_place)
        if not is_stopped:
            return len(held)
        ending = Ending(self._client, self._engine.owner, end_ns)
        return ending.release(held) if stop is None else ending.tear_down(held, stop)

    # --- acquiring and releasing ---

    def take(
        self,
        key: str,
        *,
        ttl_ms: int,
        meta: bytes | None = None,
        identity: bytes | None = None,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """As ``Client.take``, and holds the lease from then on. TEARDOWN: it may be reserved here.

        Metadata that is not given is that of the last acquire here which gave any.
        """
        items = (Item(key, None, meta, identity),)
        request = self._request("take", namespace, items, ttl_ms=ttl_ms)
        return self._acquire(request, deadline_ms, answers.outcome)[0]

    def claim(
        self,
        key: str,
        *,
        ttl_ms: int,
        grace_ms: int | None = None,
        meta: bytes | None = None,
        identity: bytes | None = None,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """As ``Client.claim``, and holds the lease from then on. TEARDOWN: it may be reserved here.
        """
        items = (Item(key, None, meta, identity),)
        request = self._request("claim", namespace, items, ttl_ms=ttl_ms, grace_ms=grace_ms)
        return self._acquire(request, deadline_ms, answers.outcome)[0]

    def claim_many(
        self,
        keys: Keys,
        *,
        ttl_ms: int,
        grace_ms: int | None = None,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcomes:
        """Likewise for 1..10000 keys, as ``Client.claim_many``; the node is asked for those that
        are not reserved here."""
        items = items_of(keys)
        request = self._request("claim", namespace, items, ttl_ms=ttl_ms, grace_ms=grace_ms)
        return self._acquire(request, deadline_ms, answers.outcomes)

    def release(
        self,
        key: str,
        *,
        if_token: int | None = None,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """Releases the token that the keeper holds, and nothing else of this owner: a teardown
        marker, or a lease that was not acquired through this keeper, is answered NOT_OWNER.
        Whatever comes of it, the lease is not held any more.

        With ``if_token`` it is ``Client.release``. If that is answered STALE, or names another
        token than the keeper's, the keeper goes on holding its lease, also after an error.
        """
        self._engine.check_process()
        request = self._request("release", namespace, (Item(key, if_token),))
        until_ns = self._until_ns(deadline_ms)
        desk, space = self._engine.desk, request.namespace or ""
        release = Release(self._engine.keeping, self._engine.owner, (space, key), if_token)
        try:
            if not desk.ask(release.begin, until_ns):
                release.cancel()
                raise not_submitted()
            while (outcome := release.outcome) is None:
                left_ms = _left_ms(until_ns)
                release.answered(
                    self._client.release(
                        key, if_token=release.token, namespace=space, deadline_ms=left_ms
                    )
                )
            desk.tell(lambda: release.end(now_ns()))
        except BaseException as error:  # of a signal handler among it, before that was told
            if isinstance(error, InvalidError) and release.outcome is None:
                release.cancel()
            desk.tell(lambda: release.end(now_ns()))
            raise
        return outcome

    # --- asking ---

    def holds(self, key: str, *, namespace: str | None = None) -> bool:
        """Is it ours at this moment? Answered without a round trip."""
        kept = self._find(key, namespace)
        return kept is not None and now_ns() < kept.shown[0]

    def drop(self, verdict: Verdict, act: Callable[[], object]) -> bool:
        """Acts upon a LOST verdict, unless the key was acquired here since: closing the connection
        to a sandbox that an acquire has just handed out would hurt its new user.

        While ``act`` runs, acquires of the key wait, so it must not make one. False: it did not
        run.
        """
        if not self._engine.is_ours:
            return False
        keeping, dropped = self._engine.keeping, list[Kept]()

        def begin() -> None:
            kept = keeping.drop(verdict.namespace, verdict.key, verdict.epoch)
            dropped.extend(() if kept is None else (kept,))

        def end() -> None:
            while dropped:
                keeping.dropped(dropped.pop())

        try:
            self._engine.desk.ask(begin)
            is_current = bool(dropped)
            if is_current:
                act()
            self._engine.desk.tell(end)
        except BaseException:  # of a signal handler among it, before that was told
            self._engine.desk.tell(end)
            raise
        return is_current

    # --- reserving ---

    def reserve(
        self,
        key: str,
        is_idle: Callable[[], bool] | None = None,
        *,
        namespace: str | None = None,
    ) -> Reservation | None:
        """Sets a key aside for its teardown: a process against itself.

        To the cluster a process is one owner. It lets the reaper of a gateway stop what an acquire
        of the same gateway has just returned. A key that is reserved can't be acquired through the
        keeper: that is answered TEARDOWN, by ourselves, and the node is not asked.

        Whether a sandbox is idle stands in the books of the process. Whoever wants to use one
        counts itself in there first. Then it asks ``reusable``, and acquires the key where that
        says no; if it is refused it counts itself out again. The reaper reserves, and ``is_idle``
        looks into the books. So one of the two sees the other, whoever was first::

            reservation = keeper.reserve("sandbox-1", lambda: books.users == 0)
            if reservation is not None:
                with reservation, reservation.promote(ttl_ms=30_000) as teardown:
                    if teardown.ok:
                        ...  # stop the sandbox

        None: it is not idle, or it is being acquired, or reserved already. While ``is_idle`` is
        asked, acquires of the key and ``reusable`` wait: it must not call them, nor take a lock
        that somebody holds who does. None in its place: it is idle.
        """
        request = self._request("release", namespace, (Item(key),))
        if not self._engine.is_ours:
            return None
        reservation = Reservation(self._engine, request.namespace or "", key)
        try:
            is_reserved = reservation.begin(is_idle)
        except BaseException:
            reservation.end()
            raise
        return reservation if is_reserved else None

    def reusable(self, key: str, *, namespace: str | None = None) -> bool:
        """Is it ours, and not reserved? Answered without a round trip; waits while an ``is_idle``
        is asked."""
        while (kept := self._find(key, namespace)) is not None:
            # Both at once: between two questions there would be room for a whole teardown.
            until_ns, mark = kept.shown
            if mark is not Mark.ASKED:
                return mark is Mark.NONE and now_ns() < until_ns
            asked = kept
            self._engine.desk.ask(lambda: asked.mark is not Mark.ASKED)
        return False

    # --- how all of them are done ---

    def _find(self, key: str, namespace: str | None) -> Kept | None:
        if self.is_closed:
            return None
        return self._engine.keeping.all.get((self._space(namespace), key))

    def _space(self, namespace: str | None) -> str:
        return self._client.namespace if namespace is None else namespace

    def _request(
        self,
        method: str,
        namespace: str | None,
        items: tuple[Item, ...],
        *,
        ttl_ms: int | None = None,
        grace_ms: int | None = None,
    ) -> Request:
        """One that keeps the rules; the client checks what it sends by itself."""
        space, owner = self._space(namespace), self._engine.owner
        request = Request(method, space, owner, items, ttl_ms=ttl_ms, grace_ms=grace_ms)
        request.check()
        return request

    def _until_ns(self, deadline_ms: int | None) -> int:
        length_ms = rules.deadline_ms_or(deadline_ms, self._client.deadline_ms)
        return now_ns() + length_ms * NS_PER_MS

    def _acquire(
        self, request: Request, deadline_ms: int | None, check: Callable[[Result], object]
    ) -> Outcomes:
        """Asks for the keys that are not reserved; ``check`` may raise in place of the outcomes.

        Nothing but the return follows the ``try``, so that no signal handler runs there."""
        self._engine.check_process()
        until_ns = self._until_ns(deadline_ms)
        desk, space = self._engine.desk, request.namespace or ""
        acquiring = Acquiring(self._engine, space, request.items, request.ttl_ms or 0)

        def record(result: Result) -> None:
            check(result)
            acquiring.outcomes = answers.outcomes(result)

        try:
            if not desk.ask(acquiring.begin, until_ns):
                raise not_submitted()
            request.items = acquiring.asked
            if request.items:
                self._client.run(request, _left_ms(until_ns), record)
            desk.ask(acquiring.answer)
            outcomes = acquiring.join()
        except BaseException as error:
            is_not_done = isinstance(error, TenureError) and not isinstance(error, UnknownError)
            desk.tell(lambda: acquiring.fail(len(acquiring.outcomes) > 0 or not is_not_done))
            self._release_unseen(space, acquiring.outcomes, until_ns)
            raise
        return outcomes

    def _release_unseen(self, namespace: str, outcomes: Outcomes, until_ns: int) -> None:
        """Releases the new leases of an acquire that raised; if that fails their TTL ends them."""
        items = [
            Item(one.key, one.token)
            for one in outcomes
            if one.ok and not one.held_before and not self.holds(one.key, namespace=namespace)
        ]
        if items and self._engine.is_ours:
            length_ms = min(max(_left_ms(until_ns), _UNDO_MS_MIN), _UNDO_MS_MAX)
            with contextlib.suppress(TenureError):
                self._client.release_many(items, namespace=namespace, deadline_ms=length_ms)


def _left_ms(until_ns: int) -> int:
    return max((until_ns - now_ns()) // NS_PER_MS, rules.DEADLINE_MS_MIN)


def _place(kept: Kept) -> tuple[str, str]:
    return kept.place
