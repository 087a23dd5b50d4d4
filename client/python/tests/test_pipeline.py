"""Many requests on one connection: each ends once, as a single call would."""

import msgpack
import pytest

from keeper_bed import KEPT_MS, LONG_MS, Gateway, outlast
from relay import Relay
from tenure import Client, Item, Kind, UnavailableError, UnknownError, now_ns
from tenure._internal.protocol.protocol import Reply, Request
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.pipeline import IN_FLIGHT_MAX, Job, Pipeline
from tenure._internal.rpc.session import ANSWER_GRACE_NS, PAUSE_NS_MAX, not_connected
from tenure._internal.rpc.threads import run

S = 1_000_000_000
RENEWED = {b"index": 1, b"place": 0, b"clock_ms": 0,
           b"outcomes": [{b"outcome": b"RENEWED", b"token": 5, b"ms_left": 1}]}


def job_of(key, deadline_ns=10 * S):
    return Job(Request("renew", "ns", "me", (Item(key, 5),), ttl_ms=1000), deadline_ns)


def send(pipeline, at_ns):
    """Writes all that may be sent; {key: id}."""
    pipeline.prepare(at_ns)
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(pipeline.output)
    pipeline.wrote(len(pipeline.output))
    return {names["key"]: number for _, number, _, names in unpacker}


def test_replies_are_matched_in_any_order_and_dated_from_their_sending():
    jobs = [job_of("a"), job_of("b")]
    pipeline = Pipeline(jobs)
    ids = send(pipeline, S)
    for job in reversed(jobs):
        assert not pipeline.is_done
        pipeline.answered(Reply(ids[job.request.items[0].key], None, RENEWED), 2 * S)
        assert pipeline.take_ended() == [job] and job.result[0].deadline_ns == S + 990_000_000
    assert pipeline.is_done and not pipeline.has_unanswered


def test_no_more_are_in_flight_than_a_node_reads():
    pipeline = Pipeline(job_of(f"k{number}") for number in range(IN_FLIGHT_MAX + 2))
    ids = send(pipeline, S)
    assert len(ids) == IN_FLIGHT_MAX and pipeline.next_ns == 10 * S + ANSWER_GRACE_NS
    pipeline.answered(Reply(ids["k7"], None, RENEWED), S)
    assert pipeline.next_ns == 0 and list(send(pipeline, S)) == [f"k{IN_FLIGHT_MAX}"]


def test_each_has_its_own_deadline_and_a_late_reply_is_dropped():
    past, short, long = job_of("past", S), job_of("short", 2 * S), job_of("long")
    pipeline = Pipeline([past, short, long])
    ids = send(pipeline, S)
    assert pipeline.take_ended() == [past] and past.result.status == "DEADLINE"
    pipeline.expire(2 * S + ANSWER_GRACE_NS - 1)
    assert pipeline.take_ended() == []
    pipeline.expire(2 * S + ANSWER_GRACE_NS)
    for number in ids.values():
        pipeline.answered(Reply(number, None, RENEWED), 3 * S)
    assert pipeline.take_ended() == [short, long] and pipeline.has_unanswered
    assert isinstance(short.result, UnknownError) and long.result.ok


def test_a_broken_connection_leaves_unknown_only_what_was_wholly_sent():
    whole, cut = job_of("whole"), job_of("cut")
    pipeline = Pipeline([whole, cut])
    pipeline.prepare(S)
    pipeline.wrote(len(pipeline.output) - 1)
    pipeline.disconnected(not_connected(), S)
    assert pipeline.take_ended() == [whole] and isinstance(whole.result, UnknownError)
    assert send(pipeline, S) == {} and list(send(pipeline, pipeline.next_ns)) == ["cut"]


def test_what_is_not_done_is_retried_after_growing_pauses_within_its_deadline():
    job, error = job_of("a"), UnavailableError("no leader", status="NO_LEADER")
    pipeline, at_ns, attempts = Pipeline([job]), S, 0
    while not pipeline.is_done:
        at_ns, attempts = max(at_ns, pipeline.next_ns), attempts + 1
        pipeline.answered(Reply(send(pipeline, at_ns)["a"], error, None), at_ns)
    assert job.result is error and 10 * S - PAUSE_NS_MAX <= at_ns < 10 * S and attempts < 50


def test_an_error_that_lasts_is_final():
    job, error = job_of("a"), UnavailableError("full", status="LIMIT")
    pipeline = Pipeline([job])
    pipeline.answered(Reply(send(pipeline, S)["a"], error, None), S)
    assert pipeline.is_done and job.result is error


@pytest.mark.parametrize("reply", [Reply(0, not_connected(), None), Reply(1, None, {})])
def test_a_reply_that_answers_nothing_ends_the_connection(reply):
    pipeline = Pipeline([job_of("a")])
    send(pipeline, S)
    with pytest.raises(BrokenReply):
        pipeline.answered(reply, S)


def test_more_than_the_sockets_hold_goes_both_ways(socket_path, ns):
    items = tuple(Item(f"{number:0500}", 5) for number in range(200))
    jobs = [Job(Request("release", ns, "me", items), now_ns() + 30 * S) for _ in range(50)]
    ended = []
    with Client(socket_path) as client:
        run(client._core.run_jobs(jobs, ended.extend))
    assert len(ended) == len(jobs)
    assert {one.kind for job in jobs for one in job.result} == {Kind.NOT_OWNER}


def test_a_pass_and_a_shutdown_cost_one_round_trip_for_all_groups(tmp_path, socket_path, ns):
    """One call for each group would take 10 s, which is more than a TTL or the deadline."""
    spaces = [f"{ns}-{number}" for number in range(100)]
    with Relay(tmp_path / "relay", socket_path) as relay, Gateway(relay.path, ns) as gateway:
        for number, space in enumerate(spaces):
            assert gateway.keeper.claim("box", ttl_ms=2 * KEPT_MS + number, namespace=space).ok
        gateway.claim("long", LONG_MS)
        relay.delay_s = 0.1
        outlast(2 * KEPT_MS)
        assert all(gateway.keeper.holds("box", namespace=space) for space in spaces)
        assert gateway.client.shutdown(gateway.keeper, deadline_ms=6000) == 0
