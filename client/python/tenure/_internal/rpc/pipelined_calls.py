"""Drives a ``Pipeline`` on a connection of the pool, and on a new one if that breaks."""

from __future__ import annotations

from typing import Callable, Sequence

from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.connection import Connection
from tenure._internal.rpc.pipeline import Job, Pipeline
from tenure._internal.rpc.pool import Connections
from tenure._internal.rpc.process import clock_offset_ns, now_ns
from tenure._internal.rpc.session import NS_PER_MS, not_connected
from tenure.errors import TenureError, UnavailableError

_WRITE_NS = 5 * NS_PER_MS  # a blocked write yields to reading: the node may be waiting for that

OnEnded = Callable[[list[Job]], object]


async def run_jobs(pool: Connections, jobs: Sequence[Job], on_ended: OnEnded) -> None:
    """Returns when all have ended; ``on_ended`` gets each of them once, as soon as it has."""
    for job in jobs:
        job.request.clock_offset_ns = clock_offset_ns()
    pipeline = Pipeline(jobs)
    connection: Connection | None = None
    try:
        while not pipeline.is_done:
            if connection is None:
                await pool.runtime.sleep_until(pipeline.next_ns)
                made = pool.take() or await pool.connect(pipeline.first_deadline_ns)
                if isinstance(made, TenureError):
                    pipeline.prepare(now_ns())
                    # The deadline was that of the first job, and the others try again.
                    error = not_connected() if made.status == "DEADLINE" else made
                    pipeline.disconnected(error, now_ns())
                else:
                    connection = made
                    connection.begin()
            if connection is not None and (refusal := await _wait_for_close(pool, pipeline)):
                connection.close()
                connection = None
                pipeline.disconnected(refusal, now_ns())
            if connection is not None:
                pipeline.prepare(now_ns(), connection.encode)
                if not pipeline.is_done and not await _exchange(connection, pipeline):
                    connection.close()
                    connection = None
                    pipeline.disconnected(not_connected(), now_ns())
            if ended := pipeline.take_ended():
                on_ended(ended)
        if connection is not None and not pipeline.has_unanswered:
            reusable, connection = connection, None
            pool.give(reusable)
    finally:
        if connection is not None:
            connection.close()


async def _wait_for_close(pool: Connections, pipeline: Pipeline) -> TenureError | None:
    """Lets a remote client close its retired channels, if a job must not be sent before that."""
    remote = pool.remote
    if remote is None or not remote.channels.unclosed:
        return None
    if not any(remote.channels.must_wait(job.request) for job in pipeline.waiting):
        return None
    error = await remote.wait_until_closed(pool.runtime, pipeline.first_deadline_ns)
    if error is not None:
        pipeline.prepare(now_ns())  # Paused jobs fail too. The caller discards the output.
    # The deadline was that of the first job, and the others try again.
    return not_connected() if isinstance(error, UnavailableError) else error


async def _exchange(connection: Connection, pipeline: Pipeline) -> bool:
    """Writes what the socket takes and reads what has come. False: the connection is broken."""
    if pipeline.output:
        pipeline.wrote(await connection.offer(pipeline.output, now_ns() + _WRITE_NS))
    at_ns = now_ns()
    await connection.collect(0 if pipeline.output else pipeline.next_ns)
    reader = connection.reader
    try:
        for reply in connection.replies():
            pipeline.answered(reply, now_ns())
    except BrokenReply:
        return False
    if reader.is_ended:
        return False
    reader.forget()
    pipeline.expire(at_ns)
    return True
