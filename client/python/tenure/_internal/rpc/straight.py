"""The common call of the blocking client: one key, no wait, an idle connection to a unix socket.

A ``Call`` costs more processor time than the system calls do, and all of it under the GIL. This
path only sends the request and decodes the first bytes that come back. It decides nothing: at the
first step that goes otherwise, and for any exception, a ``Call`` takes over from that step.
"""

from __future__ import annotations

import functools
from datetime import timedelta
from typing import Callable, TypeVar

from tenure._internal.protocol.protocol import (
    Form,
    ItemFields,
    Request,
    Result,
    decode_result,
    parse_reply,
)
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.call import ACQUIRING, LANES, Call, has_grant, next_number
from tenure._internal.rpc.pool import Pool
from tenure._internal.rpc.process import clock_offset_ns, now_ns
from tenure._internal.rpc.session import NS_PER_MS
from tenure._internal.rpc.slots import Lane
from tenure._internal.rpc.threads import run
from tenure.duration import Duration, to_ms

FORM_TYPES = frozenset((str, str, ttl, bool) for ttl in (int, float, timedelta, type(None)))
"""Of namespace, owner, TTL and ``reestablish``. Equal values of these types mean the same, so they
can be the keys of a cache."""

_CALL = Lane.CALL
_Answer = TypeVar("_Answer")


class _User:
    """Occupies a slot, which is free again if an interrupt comes before ``vacate``."""

    __slots__ = ("__weakref__",)


@functools.lru_cache(maxsize=1024)
def form_of(
    method: str, namespace: str, owner: str | None, ttl_ms: Duration | None, reestablish: bool
) -> Form:
    """Raises InvalidError. A program uses few of them, again and again."""
    return Form(Request(method, namespace, owner, ttl_ms=to_ms(ttl_ms), reestablish=reestablish))


def call_straight(
    pool: Pool, form: Form, item: ItemFields, length_ms: int, finish: Callable[[Result], _Answer]
) -> _Answer:
    """As ``Call.run``, for a pool that has ``straight_lanes``."""
    deadline_ns, number, request = now_ns() + length_ms * NS_PER_MS, next_number(), form.request
    message = form.encode(item, number, deadline_ns, clock_offset_ns())
    assert pool.straight_lanes is not None
    lane = pool.straight_lanes[pool.lane or LANES.get(request.method) or _CALL]
    busy = len(lane.in_use)
    connection = None if lane.waiting or busy >= lane.size else pool.take(busy > 0)
    if connection is None:
        return run(Call(pool, form.complete(item), deadline_ns, finish).run())
    sent_ns, stamp, user, result, call = now_ns(), connection.stamp, _User(), None, None
    try:
        place = lane.occupy(user)
        try:
            left_ns = deadline_ns - sent_ns
            if left_ns > 0 and (piece := connection.ask(message, left_ns)) is not None:
                try:
                    reply = parse_reply(piece)
                    if reply.number == number and reply.error is None:
                        result = decode_result(request, reply.result, sent_ns, item[0])
                except BrokenReply:
                    pass  # The call's reader finds out whether it is broken, or not yet whole.
                if result is not None:
                    answered, connection = connection, None
                    answered.reader.drop_piece()
                    pool.keep(answered, request.method in ACQUIRING and has_grant(result))
                    answer = finish(result)
                else:
                    call = Call(pool, form.complete(item), deadline_ns, finish).take_over(
                        number, sent_ns, stamp, connection
                    )
                    answer = run(call.run())
            else:
                connection.close()
                lane.vacate(place)
                call = Call(pool, form.complete(item), deadline_ns, finish)
                answer = run(call.run())
        finally:
            lane.vacate(place)
    except BaseException:
        call = call or Call(pool, form.complete(item), deadline_ns, finish).take_over(
            number, sent_ns, stamp, connection, result
        )
        run(call._abandon())
        raise
    return answer
