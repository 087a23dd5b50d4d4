"""What the lock simulator does to the holders. Troubles follow each other; rivals overlap them."""

import contextlib

from lock_sim_programs import KEYS, TTLS_MS, sleep_ms
from tenure import UnavailableError, UnknownError
from virtual_time import NS_PER_MS, Fault, Node


class SlowNode(Node):
    """Holds each reply back for `reply_ms()`, and shows the history what a take ends."""

    def __init__(self, world):
        super().__init__(world)
        self.reply_ms = lambda: 0

    def _carry_out(self, connection, message):
        if message[2] != b"take":
            return super()._carry_out(connection, message)
        with self._world.robbing():
            return super()._carry_out(connection, message)

    def _put(self, connection, reply, grants):
        if delay_ms := self.reply_ms():
            self._world.loop.call_later(delay_ms / 1000, self._put_late, connection, reply, grants)
        else:
            super()._put(connection, reply, grants)

    def _put_late(self, connection, reply, grants):
        super()._put(connection, reply, grants)
        self._attend(connection, 0)


# --- troubles ---


async def no_quorum(history, length_ms):
    with history.node.unavailable():
        await sleep_ms(length_ms)


async def node_down(history, length_ms):
    history.node.crash()
    await sleep_ms(length_ms)
    history.node.start()


async def one_failed_renewal(history, length_ms):
    fault = history.draw.choice([Fault.REFUSE, Fault.DROP_REQUEST, Fault.DROP_REPLY])
    history.node.fail_next("renew", fault)
    await sleep_ms(length_ms)
    history.node.fault = lambda method: None


async def failing_requests(history, length_ms):
    unknown = UnknownError("the leader changed", status="UNKNOWN")
    faults = history.draw.choices([None, unknown, *Fault], k=2)
    history.node.fault = lambda method: history.draw.choice(faults)
    await sleep_ms(length_ms)
    history.node.fault = lambda method: None


async def late_requests(history, length_ms):
    end_ms = history.ms + length_ms
    history.node.fault = lambda method: int(history.draw.uniform(0, end_ms - history.ms))
    await sleep_ms(length_ms)
    history.node.fault = lambda method: None


async def late_replies(history, length_ms):
    end_ms, usual = history.ms + length_ms, history.node.reply_ms
    history.node.reply_ms = lambda: int(history.draw.uniform(0, end_ms - history.ms))
    await sleep_ms(length_ms)
    history.node.reply_ms = usual


async def silence(history, length_ms):
    with history.node.silent(done=history.draw.random() < 0.5):
        await sleep_ms(length_ms)


async def blocked_loop(history, length_ms):
    """Calls that were about to be sent run out of time."""
    for _ in range(history.draw.randrange(4)):
        await sleep_ms(0)
    history.now_ns += length_ms * NS_PER_MS


async def restore(history, length_ms):
    with history.robbing():
        history.node.restore()


# Every lease must survive these. In the first two the cluster's clock stands still.
HARMLESS = (no_quorum, node_down, one_failed_renewal)
TROUBLES = (*HARMLESS, no_quorum, no_quorum, no_quorum, failing_requests, late_requests,
            late_replies, silence, blocked_loop, restore)


# --- rivals ---


async def claims(history, client, key):
    await client.claim(key, ttl_ms=min(TTLS_MS))


async def takes(history, client, key):
    await client.take(key, ttl_ms=min(TTLS_MS))


async def tears_down(history, client, key):
    async with client.teardown(key, ttl_ms=min(TTLS_MS)):
        await sleep_ms(50)


async def purges(history, client, key):
    with history.robbing():
        history.node._table.purge(client.namespace.encode())


async def cancels_a_job(history, client, key):
    name = history.draw.choice([*history.jobs])
    history.note(f"{name} is cancelled")
    history.jobs[name].cancel()


RIVALS = (claims, takes, tears_down, purges, cancels_a_job, cancels_a_job)


async def rival(history):
    await sleep_ms(history.draw.randrange(600))
    act, key = history.draw.choice(RIVALS), history.draw.choice(KEYS)
    history.note(f"a rival on {key} {act.__name__}")
    with contextlib.suppress(UnavailableError, UnknownError):
        await act(history, history.client("rival", deadline_ms=50), key)
