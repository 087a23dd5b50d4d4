"""A report neither fails nor delays a stop, and shows no output of a sandbox raw."""

import asyncio
import contextlib
import json
import logging
import pickle
import traceback

import pytest

from sandbox_bed import ID, IDENTITY, PAIR, HookedBackend, async_face, fails, warm
from tenure.sandbox import (
    AsyncPool, BackendError, DockerBackend, Health, HttpBackend, NotReadyError,
)
from test_sandbox_ends import died, reasons

OUTPUT = "exit code 2; its last lines:\nWARNING \x1b[2J\x9b\u2028key=röt\r"
LOGGER = logging.getLogger("tenure.sandbox")


class Talker(HookedBackend):
    def __init__(self, said=OUTPUT):
        super().__init__()
        self.said = said

    async def explain(self, instance):
        await self.hook("explain")
        return self.said


class Unprintable(Exception):
    def __str__(self):
        raise ValueError("no text")


def play(scene):
    async_face(scene)(AsyncPool, asyncio.new_event_loop)


async def hang(*_):
    await asyncio.sleep(60)


async def fill(pool, count):
    return [await warm(pool, "alice", f"chat-{number}") for number in range(count)]


def ends(caplog):
    return [record for record in caplog.records if hasattr(record, "end_reason")]


@pytest.mark.parametrize("said, cause", [
    (OUTPUT, "exit code 2"),
    (OUTPUT.encode(), "exit code 2"),
    *((said, "the backend reported it dead") for said in ("key=röt", None, 7, [7], Unprintable())),
], ids=["text", "bytes", "no code", "None", "int", "list", "unprintable"])
def test_the_warning_of_a_death_has_the_exit_code_alone(said, cause, caplog):
    async def scene(bed):
        bed.backend = Talker(said)
        await died(bed)
        assert not bed.backend.instances

    caplog.set_level(logging.INFO, LOGGER.name)
    play(scene)
    (end,) = ends(caplog)
    assert end.getMessage().endswith(f"(died): {cause}") and "röt" not in caplog.text
    assert (end.module, end.funcName) == ("ends", "report")
    json.dumps(vars(end))


def test_the_output_of_a_replaced_sandbox_is_logged_escaped_and_only_for_debugging(caplog):
    async def scene(bed):
        bed.backend = Talker()
        pool = bed.pool(ready_timeout_ms=10)
        await warm(pool)
        bed.backend.change(health=Health.STARTING)
        await warm(pool)

    caplog.set_level(logging.DEBUG, LOGGER.name)
    play(scene)
    (record,) = [record for record in caplog.records if "röt" in record.getMessage()]
    assert record.levelname == "DEBUG" and "replacing sandbox" in caplog.text
    assert record.getMessage().endswith(r"lines:\nWARNING \x1b[2J\x9b\u2028key=röt\r")


def test_an_error_has_the_output_escaped_and_indented():
    async def scene(bed):
        bed.backend = Talker()
        bed.backend.new_health = Health.DEAD
        with pytest.raises(NotReadyError) as caught:
            await bed.pool().acquire(*PAIR)
        assert str(caught.value).endswith("lines:\n  " + r"WARNING \x1b[2J\x9b\u2028key=röt\r")
        assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)

    play(scene)


def test_the_error_of_a_backend_is_one_printable_line_of_the_log(caplog):
    async def scene(bed):
        pool = bed.pool()
        await warm(pool)
        bed.backend.before["stop"] = fails(OSError(OUTPUT))
        await pool.shutdown()

    play(scene)
    assert "röt" in caplog.text and all(map(str.isprintable, caplog.messages))


@pytest.mark.parametrize("source", ["docker", "provisioner"])
def test_no_traceback_has_the_raw_answer_of_a_backend(source):
    async def answer(reader, writer):
        with contextlib.closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"\x1b[2J\r\n\r\n")

    async def create():
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            backend = HttpBackend(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
            if source == "docker":
                script = r"printf '\033[2J' >&2; exit 1"
                backend = DockerBackend("image", network="none", docker=["sh", "-c", script])
            await backend.create(ID, IDENTITY)

    with pytest.raises(BackendError) as caught:
        asyncio.run(create())
    text = "".join(traceback.format_exception(caught.value))
    assert r"\x1b[2J" in text and "\x1b" not in text


@pytest.mark.parametrize("fault", ["field", "factory", "filter", "handler"])
def test_the_logging_of_the_program_fails_no_stop(fault, caplog, monkeypatch):
    def refuse(*_, **__):
        raise LookupError("no request in this context")

    def with_id(*arguments, **options):
        record = logging.LogRecord(*arguments, **options)
        record.sandbox_id = None
        return record

    async def scene(bed):
        pool = bed.pool()
        ids.extend(turn.id for turn in await fill(pool, 40))
        with monkeypatch.context() as patch:
            patch.setattr(*{
                "field": (logging, "_logRecordFactory", with_id),
                "factory": (logging, "_logRecordFactory", refuse),
                "filter": (LOGGER, "filters", [refuse]),
                "handler": (caplog.handler, "emit", refuse),
            }[fault])
            assert await pool.shutdown() == 0
        assert not bed.backend.instances and reasons(pool) == {"shutdown": 40} and not bed.count()

    ids = []
    caplog.set_level(logging.INFO, LOGGER.name)
    play(scene)
    if fault == "field":
        assert sorted(end.sandbox_id for end in ends(caplog)) == sorted(ids)


@pytest.mark.slow
@pytest.mark.parametrize("hanging", ["find", "listed"])
def test_single_uses_are_stopped_although_a_check_hangs(hanging):
    async def scene(bed):
        pool = bed.pool()
        for _ in range(16):
            await warm(pool, "alice")
        bed.backend.before[hanging] = hang
        await asyncio.wait_for(pool.reap(), 1 if hanging == "find" else 5)
        assert reasons(pool) == {"single_use": 16}

    play(scene)


@pytest.mark.slow
def test_a_slow_list_does_not_hide_the_death_of_a_single_use():
    async def scene(bed):
        pool = bed.pool()
        turn = await pool.acquire("alice")
        bed.backend.before["listed"] = hang
        bed.backend.change(turn.id, health=Health.DEAD)
        await turn.release()
        await pool.reap()
        assert reasons(pool) == {"died": 1}

    play(scene)


@pytest.mark.parametrize("stop", [True, "last"])
def test_a_shutdown_reports_a_death_that_no_pass_has_seen(stop):
    async def scene(bed):
        pool = bed.pool()
        for turn in (*await fill(pool, 3), await pool.acquire(*PAIR))[2:]:
            bed.backend.change(turn.id, health=Health.DEAD)
        assert await pool.shutdown(stop=stop) == 0
        assert reasons(pool) == {"shutdown": 2, "died": 2}

    play(scene)


@pytest.mark.slow
@pytest.mark.parametrize("hanging", ["listed", "find", "explain"])
def test_a_shutdown_ends_in_time_although_its_search_for_deaths_hangs(hanging):
    async def scene(bed):
        bed.backend = Talker()
        pool = bed.pool()
        for turn in await fill(pool, 40):
            bed.backend.change(turn.id, health=Health.DEAD)
        bed.backend.before[hanging] = hang
        assert await pool.shutdown(timeout_ms=4000) == 0
        assert not bed.backend.instances

    play(scene)
