"""The client: verbs on leases, for any number of threads."""

from __future__ import annotations

import itertools
import os
from types import TracebackType
from typing import TYPE_CHECKING, Callable, Iterable, Iterator, Sequence, TypeVar, Union

from tenure import answers, rules
from tenure.answers import Leases, Members
from tenure.call import Call
from tenure.pipeline import Job
from tenure.pipelined_calls import OnEnded, run_jobs
from tenure.pool import Pool
from tenure.process import GeneratedOwner, now_ns
from tenure.protocol import PROTOCOL_VERSION, Request, Result
from tenure.results import Count, Fields, Item, Lease, Outcome, Outcomes, Page, RenewAll, State
from tenure.session import NS_PER_MS
from tenure.shutdown import Stop
from tenure.teardown import Teardown
from tenure.watch import Watch

if TYPE_CHECKING:
    from tenure.keeper import Keeper

SOCKET_DEFAULT = "/run/tenure/api.sock"

# `list` is a verb of the class below.
Keys = Iterable[Union[str, Item]]
_Answer = TypeVar("_Answer")


class Client:
    """Talks to the node of this host. Making one connects to nothing; the first call does.

    May be used from many threads and from signal handlers at once: each call has a connection of
    its own while it lasts, and there is no lock. After a fork the child makes connections and,
    unless ``owner`` was given, an owner of its own. Nothing happens at exit: leases that are not
    released end with their TTL.

    Args:
        socket_path: of the node, 1..107 bytes.
        namespace: of the keys, where a call names no other.
        owner: who asks, where a call names no other: unique per instance of a caller, not per
            host. None: made anew by each process that uses the client.
        deadline_ms: of each call, 10..60000: for connecting, sending, waiting and every retry.
        connections_idle_max: connections that are kept while no call uses them, 0..1024.

    Every verb takes ``namespace``, ``owner`` and ``deadline_ms`` for that call alone. A refusal is
    a returned ``Outcome``; errors are raised, see ``tenure.errors``. A call ends by its deadline
    + 100 ms.
    """

    def __init__(
        self,
        socket_path: str | os.PathLike[str] = SOCKET_DEFAULT,
        *,
        namespace: str = rules.NAMESPACE_DEFAULT,
        owner: str | None = None,
        deadline_ms: int = 5000,
        connections_idle_max: int = 32,
    ) -> None:
        path = _checked_path(socket_path)
        self._namespace = rules.check_namespace(namespace)
        self._owner = owner
        if owner is not None:
            self._owner = rules.check_text("owner", owner, rules.OWNER_LEN_MAX, rules.RULE_OWNER)
        self._deadline_ms = rules.check_deadline_ms(deadline_ms)
        rules.check_number(
            "connections_idle_max",
            connections_idle_max,
            0,
            rules.IDLE_MAX_MAX,
            rules.RULE_IDLE_MAX,
        )
        self._pool = Pool(path, connections_idle_max)
        self._generated = GeneratedOwner()

    def __setstate__(self, state: dict[str, object]) -> None:
        """A pickle of version 0.1.0 has its generated owners in ``_made_owners``: drops them."""
        self._generated = GeneratedOwner()
        self.__dict__.update(state)
        self.__dict__.pop("_made_owners", None)

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Closes idle connections and releases no lease. The client may be used again."""
        self._pool.close()

    @property
    def owner_id(self) -> str:
        """Who asks. Another one after a fork or unpickling, if the client made it itself."""
        return self._generated.get() if self._owner is None else self._owner

    @property
    def namespace(self) -> str:
        """Of the keys, where a call names no other."""
        return self._namespace

    @property
    def deadline_ms(self) -> int:
        """Of a call that names no other."""
        return self._deadline_ms

    # --- one key ---

    def take(
        self,
        key: str,
        *,
        ttl_ms: int,
        wait_ms: int | None = None,
        meta: bytes | None = None,
        identity: bytes | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """Makes the lease ours, whoever has it: GRANTED, TEARDOWN or MISMATCH.

        ``wait_ms``: as for ``claim``.
        """
        request = self._write("take", namespace, owner, ttl_ms=ttl_ms, wait_ms=wait_ms)
        return self._one(request, Item(key, None, meta, identity), deadline_ms)

    def claim(
        self,
        key: str,
        *,
        ttl_ms: int,
        destroy: bool = False,
        grace_ms: int | None = None,
        wait_ms: int | None = None,
        if_token: int | None = None,
        meta: bytes | None = None,
        identity: bytes | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """Makes the lease ours unless a peer has it.

        ``destroy``: as a teardown marker. ``grace_ms``: adopt, only if nobody has had it for so
        long. ``if_token``: with destroy, only if our lease has that token. ``wait_ms``: a refusal
        is the answer only after so long; until then the node asks again whenever that can help, in
        the order in which those who wait came. The deadline is for that, too, and not shorter.
        """
        request = self._write(
            "claim",
            namespace,
            owner,
            ttl_ms=ttl_ms,
            destroy=destroy,
            grace_ms=grace_ms,
            wait_ms=wait_ms,
        )
        return self._one(request, Item(key, if_token, meta, identity), deadline_ms)

    def renew(
        self,
        key: str,
        *,
        ttl_ms: int,
        reestablish: bool = False,
        if_token: int | None = None,
        meta: bytes | None = None,
        identity: bytes | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """Extends our lease: RENEWED, LAPSED, LOST or STALE.

        ``reestablish``: grants it anew where nobody has it; with that ``meta`` and ``identity``.
        """
        request = self._write("renew", namespace, owner, ttl_ms=ttl_ms, reestablish=reestablish)
        return self._one(request, Item(key, if_token, meta, identity), deadline_ms)

    def heartbeat(
        self,
        key: str,
        *,
        ttl_ms: int,
        if_token: int | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """Extends our teardown marker: RENEWED, LAPSED, LOST or STALE."""
        request = self._write("heartbeat", namespace, owner, ttl_ms=ttl_ms)
        return self._one(request, Item(key, if_token), deadline_ms)

    def release(
        self,
        key: str,
        *,
        if_token: int | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcome:
        """Ends our lease or marker: RELEASED, NOT_OWNER or STALE."""
        request = self._write("release", namespace, owner)
        return self._one(request, Item(key, if_token), deadline_ms)

    # --- many keys: 1..10000, one outcome each, in their order ---

    def claim_many(
        self,
        keys: Keys,
        *,
        ttl_ms: int,
        destroy: bool = False,
        grace_ms: int | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcomes:
        """As ``claim``. A key may carry UNAVAILABLE or UNKNOWN in place of its outcome."""
        request = self._write(
            "claim", namespace, owner, ttl_ms=ttl_ms, destroy=destroy, grace_ms=grace_ms
        )
        return self._many(request, keys, deadline_ms)

    def renew_many(
        self,
        keys: Keys,
        *,
        ttl_ms: int,
        reestablish: bool = False,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcomes:
        """As ``renew``. A key may carry UNAVAILABLE or UNKNOWN in place of its outcome."""
        request = self._write("renew", namespace, owner, ttl_ms=ttl_ms, reestablish=reestablish)
        return self._many(request, keys, deadline_ms)

    def release_many(
        self,
        keys: Keys,
        *,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Outcomes:
        """As ``release``. A key may carry UNKNOWN in place of its outcome."""
        return self._many(self._write("release", namespace, owner), keys, deadline_ms)

    # --- the end of a sandbox, and of a gateway ---

    def teardown(
        self,
        key: str,
        *,
        ttl_ms: int,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Teardown:
        """Claims the key for its destruction and keeps everybody else out until the end of the
        ``with`` block, however long that takes; see ``Teardown``.

        Where the answer was lost it is asked again until the deadline. Refused by HELD, TEARDOWN or
        the like, which is ``Teardown.outcome``: leave the sandbox alone. TEARDOWN: another teardown
        of this owner is running, in this process or another.
        """
        teardown = Teardown(self, self._space(namespace), key, rules.check_ttl_ms(ttl_ms))
        try:
            teardown.begin(deadline_ms)
        except BaseException:  # of a signal handler, when it has just begun
            teardown.abandon()
            raise
        return teardown

    def shutdown(
        self,
        keeper: Keeper | None = None,
        *,
        stop: Stop | None = None,
        deadline_ms: int | None = None,
    ) -> int:
        """Ends the keeper, then stops one sandbox after the other that it held, each under a marker
        of its teardown, then closes the client. What a peer has by now is left alone::

            left = client.shutdown(keeper, stop=stop_sandbox, deadline_ms=20_000)

        Args:
            stop: called with (namespace, key, deadline_ns): stops that sandbox, while nobody else
                gets it, however long that takes; it should be done by ``deadline_ns``
                (``tenure.now_ns()``). What it raises is reported as a thread's, and the others are
                stopped all the same. None: the leases are released and the sandboxes left to
                others.
            deadline_ms: for everything, 10..86400000; None: the client's.

        Returns how many leases or markers had to be left to their TTL: no time or no node for them.

        Where a call or a listener of the keeper hangs beyond the deadline nothing is let go, and
        ``keeper.is_closed`` is False: the process may end, or try again. No other call of the two
        may be under way, your reaper has ended, and no reservation is left. Not for signal
        handlers, which set a flag. A child process only closes what is its own.
        """
        length_ms = self._deadline_ms
        if deadline_ms is not None:
            length_ms = rules.check_number(
                "deadline_ms",
                deadline_ms,
                rules.DEADLINE_MS_MIN,
                rules.TTL_MS_MAX,
                rules.RULE_TTL_MS,
            )
        left = 0
        if keeper is not None:
            left = keeper.end(now_ns() + length_ms * NS_PER_MS, stop)
        self.close()
        return left

    # --- all that an owner has ---

    def renew_all(
        self,
        *,
        ttl_ms: int,
        set_version: int | None = None,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> RenewAll:
        """Renews every lease of ours in state ``own``; see ``RenewAll`` for ``set_version``."""
        request = self._write(
            "renew_all", namespace, owner, ttl_ms=ttl_ms, set_version=set_version
        )
        return self._run(request, deadline_ms, answers.renew_all)

    def release_all(
        self,
        *,
        namespace: str | None = None,
        owner: str | None = None,
        deadline_ms: int | None = None,
    ) -> Count:
        """Ends every lease of ours in state ``own``."""
        return self._run(self._write("release_all", namespace, owner), deadline_ms, answers.count)

    # --- reads ---

    def owner(
        self,
        key: str,
        *,
        stale: bool = False,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Lease | None:
        """The lease of the key, None where nobody has it. ``stale``: as this node knows it."""
        return self.owners((key,), stale=stale, namespace=namespace, deadline_ms=deadline_ms)[0]

    def owners(
        self,
        keys: Iterable[str],
        *,
        stale: bool = False,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Leases:
        """Likewise for 1..10000 keys, in their order."""
        began_ns = now_ns()
        items = items_of(keys)
        request = Request("owner", self._space(namespace), None, items, stale=stale)
        return self._run(request, deadline_ms, answers.leases, began_ns)

    def list(
        self,
        *,
        prefix: str | None = None,
        owner: str | None = None,
        state: State | None = None,
        after: str | None = None,
        limit: int | None = None,
        stale: bool = False,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Page:
        """One page of leases in byte order of their keys; ``owner`` is a filter here.

        ``after``: only greater keys. ``limit``: at most so many, 1..1000.
        """
        request = Request(
            "list",
            self._space(namespace),
            owner,
            stale=stale,
            prefix=prefix,
            state=state,
            after=after,
            limit=limit,
        )
        return self._run(request, deadline_ms, answers.page)

    def leases(
        self,
        *,
        prefix: str | None = None,
        owner: str | None = None,
        state: State | None = None,
        after: str | None = None,
        limit: int | None = None,
        stale: bool = False,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Iterator[Lease]:
        """The leases of all pages; each page is true of its own position. ``limit``: of a page,
        ``deadline_ms``: of the call for each."""
        while True:
            page = self.list(
                prefix=prefix,
                owner=owner,
                state=state,
                after=after,
                limit=limit,
                stale=stale,
                namespace=namespace,
                deadline_ms=deadline_ms,
            )
            yield from page.leases
            if not page.more or not page.leases:
                return
            after = page.leases[-1].key

    def count(
        self,
        *,
        prefix: str | None = None,
        owner: str | None = None,
        state: State | None = None,
        stale: bool = False,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Count:
        """How many leases there are of that kind; ``owner`` is a filter here."""
        request = Request(
            "count", self._space(namespace), owner, stale=stale, prefix=prefix, state=state
        )
        return self._run(request, deadline_ms, answers.count)

    def watch(
        self,
        *,
        prefix: str | None = None,
        owner: str | None = None,
        resume: bytes | None = None,
        namespace: str | None = None,
        deadline_ms: int | None = None,
    ) -> Watch:
        """The changes of leases from now on, as they happen; see ``Watch``.

        ``owner``: only of leases that this one gains or loses. ``resume``: go on where another
        ``Watch.resume`` was. ``deadline_ms``: for finding the node, whenever that is needed.
        """
        request = Request(
            "watch", self._space(namespace), owner, prefix=prefix, resume=resume
        )
        return self.follow(request, deadline_ms)

    def follow(self, request: Request, deadline_ms: int | None) -> Watch:
        """For the keeper, whose request names no namespace: it is about all of them."""
        request.check()
        length_ms = rules.deadline_ms_or(deadline_ms, self._deadline_ms)
        return Watch(self._pool, request, length_ms)

    def run(self, request: Request, deadline_ms: int, finish: Callable[[Result], object]) -> None:
        """For the keeper: one call. ``finish`` sees the result even if an interrupt comes next."""
        self._run(request, deadline_ms, finish)

    def run_jobs(self, jobs: Sequence[Job], on_ended: OnEnded) -> None:
        """For the keeper: many calls at once, on one connection."""
        run_jobs(self._pool, jobs, on_ended)

    # --- node and cluster ---

    def hello(self, *, deadline_ms: int | None = None) -> Fields:
        """Versions and identity of the node."""
        return self._fields(Request("hello", version=PROTOCOL_VERSION), deadline_ms)

    def status(self, *, deadline_ms: int | None = None) -> Fields:
        """How the node is."""
        return self._fields(Request("status"), deadline_ms)

    def metrics(self, *, deadline_ms: int | None = None) -> Fields:
        """What the node counts."""
        return self._fields(Request("metrics"), deadline_ms)

    def members(self, *, deadline_ms: int | None = None) -> Members:
        """One map per node of the cluster."""
        return self._run(Request("members"), deadline_ms, answers.members)

    def purge(self, *, namespace: str, deadline_ms: int | None = None) -> Count:
        """Administrator: ends every lease of a namespace, markers too."""
        request = Request("purge", rules.check_namespace(namespace))
        return self._run(request, deadline_ms, answers.count)

    def cluster_init(
        self,
        voters: int | None = None,
        token_floor: int | None = None,
        *,
        ca_cert: str | None = None,
        ca_key: str | None = None,
        deadline_ms: int | None = None,
    ) -> Fields:
        """Administrator: makes a cluster of this node alone, which others may join.

        ``ca_cert`` and ``ca_key``, in PEM, are an authority's that there is already.
        """
        request = Request(
            "cluster_init", voters=voters, token_floor=token_floor, ca_cert=ca_cert, ca_key=ca_key
        )
        return self._fields(request, deadline_ms)

    def cluster_transfer(
        self,
        node_id: int | None = None,
        *,
        dry_run: bool = False,
        deadline_ms: int | None = None,
    ) -> Fields:
        """Administrator: another node shall lead; None: any."""
        request = Request("cluster_transfer", node_id=node_id, dry_run=dry_run)
        return self._fields(request, deadline_ms)

    def cluster_remove(
        self,
        node_id: int,
        *,
        force: bool = False,
        dry_run: bool = False,
        deadline_ms: int | None = None,
    ) -> Fields:
        """Administrator: takes a member out that is gone.

        With ``force`` also one that is there, or without which fewer voters remain than a majority
        of the design.
        """
        request = Request("cluster_remove", node_id=node_id, force=force, dry_run=dry_run)
        return self._fields(request, deadline_ms)

    def cluster_replace(
        self, node_id: int, *, dry_run: bool = False, deadline_ms: int | None = None
    ) -> Fields:
        """Administrator: a standby votes in the place of a voter that is gone."""
        request = Request("cluster_replace", node_id=node_id, dry_run=dry_run)
        return self._fields(request, deadline_ms)

    def cluster_leave(self, *, dry_run: bool = False, deadline_ms: int | None = None) -> Fields:
        """Administrator: takes the node out that is asked; it stops afterwards."""
        return self._fields(Request("cluster_leave", dry_run=dry_run), deadline_ms)

    def cluster_settings(self, *, deadline_ms: int | None = None) -> Fields:
        """What the cluster is designed for, and the limits of its table."""
        return self._fields(Request("cluster_settings"), deadline_ms)

    def cluster_set(self, settings: dict[str, int], *, deadline_ms: int | None = None) -> Fields:
        """Administrator: changes all that is named, as ``cluster_settings`` has it, or nothing."""
        return self._fields(Request("cluster_set", settings=dict(settings)), deadline_ms)

    def cluster_invite(
        self,
        uses: int | None = None,
        ttl_ms: int | None = None,
        *,
        deadline_ms: int | None = None,
    ) -> Fields:
        """Administrator: ``join_token``, by which so many new nodes may join; 1 within 1 h."""
        request = Request("cluster_invite", uses=uses, ttl_ms=ttl_ms)
        return self._fields(request, deadline_ms)

    def cluster_invites(self, *, deadline_ms: int | None = None) -> Members:
        """Administrator: one map per invitation; none of them has the token."""
        return self._run(Request("cluster_invites"), deadline_ms, answers.members)

    def cluster_revoke(self, invite_id: int, *, deadline_ms: int | None = None) -> Count:
        """Administrator: ends an invitation; 0: there is none of that number."""
        request = Request("cluster_revoke", invite_id=invite_id)
        return self._run(request, deadline_ms, answers.count)

    def cluster_rotate_keys(self, *, deadline_ms: int | None = None) -> Fields:
        """Administrator: another key for gossip; answered when the old one counts no more."""
        return self._fields(Request("cluster_rotate_keys"), deadline_ms)

    def cluster_rotate_authority(self, *, deadline_ms: int | None = None) -> Fields:
        """Administrator: another authority for certificates; answered when the old one is gone."""
        return self._fields(Request("cluster_rotate_authority"), deadline_ms)

    # --- how all of them are done ---

    def _space(self, namespace: str | None) -> str:
        return self._namespace if namespace is None else namespace

    def _write(
        self,
        method: str,
        namespace: str | None,
        owner: str | None,
        *,
        ttl_ms: int | None = None,
        destroy: bool = False,
        grace_ms: int | None = None,
        wait_ms: int | None = None,
        reestablish: bool = False,
        set_version: int | None = None,
    ) -> Request:
        return Request(
            method,
            self._space(namespace),
            self.owner_id if owner is None else owner,
            ttl_ms=ttl_ms,
            destroy=destroy,
            grace_ms=grace_ms,
            wait_ms=wait_ms,
            reestablish=reestablish,
            set_version=set_version,
        )

    def _one(self, request: Request, item: Item, deadline_ms: int | None) -> Outcome:
        request.items = (item,)
        return self._run(request, deadline_ms, answers.outcome)

    def _many(self, request: Request, keys: Keys, deadline_ms: int | None) -> Outcomes:
        began_ns = now_ns()
        request.items = items_of(keys)
        return self._run(request, deadline_ms, answers.outcomes, began_ns)

    def _fields(self, request: Request, deadline_ms: int | None) -> Fields:
        return self._run(request, deadline_ms, answers.fields)

    def _run(
        self,
        request: Request,
        deadline_ms: int | None,
        finish: Callable[[Result], _Answer],
        began_ns: int | None = None,
    ) -> _Answer:
        """``began_ns``: when the caller called, if something was done since; the deadline counts
        from there."""
        if began_ns is None:
            began_ns = now_ns()
        length_ms = rules.deadline_ms_or(deadline_ms, self._deadline_ms)
        request.check()
        if request.wait_ms is not None:
            rules.check_wait_ms(request.wait_ms, length_ms)
        return Call(self._pool, request, began_ns + length_ms * NS_PER_MS, finish).run()


def _checked_path(socket_path: object) -> bytes:
    """The path as the kernel takes it."""
    if not isinstance(socket_path, (str, os.PathLike)):
        raise rules.invalid("socket", rules.describe(socket_path), rules.RULE_SOCKET)
    path = os.fsencode(socket_path)
    if not 1 <= len(path) <= rules.SOCKET_LEN_MAX or b"\0" in path:
        raise rules.invalid("socket", rules.escape(path), rules.RULE_SOCKET)
    return path


def items_of(keys: Keys) -> tuple[Item, ...]:
    """One item per key; a text is no list of its letters."""
    if isinstance(keys, (str, bytes)) or not isinstance(keys, Iterable):
        raise rules.invalid("keys", rules.describe(keys), rules.RULE_KEYS)
    if isinstance(keys, Sequence) and len(keys) > rules.KEYS_MAX:
        raise rules.invalid("keys", str(len(keys)), rules.RULE_KEYS)
    some = itertools.islice(keys, rules.KEYS_MAX + 1)
    return tuple(key if isinstance(key, Item) else Item(key) for key in some)
