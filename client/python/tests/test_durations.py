"""Every duration takes a whole float or a timedelta, and a default follows what was given."""

from datetime import timedelta

import pytest

from keeper_bed import LONG_MS
from tenure import Client, Keeper, Kind
from tenure.duration import to_ms
from tenure.testing import Limits, ManualClock


@pytest.mark.parametrize("given, ms", [
    (1.5 * 1000, 1500), (2.01 * 1000, 2010), (timedelta(seconds=10) / 3, 3334), (7, 7),
    (timedelta(microseconds=-1), -1), (0.5, 0.5), (1e300, 1e300), (True, True), (None, None),
])
def test_what_is_converted(given, ms):
    assert to_ms(given) == ms and type(to_ms(given)) is type(ms)


@pytest.mark.parametrize("ms", [float, lambda ms: timedelta(milliseconds=ms)])
def test_every_duration_is_sent_as_milliseconds(node, space, ms):
    times = {"ttl_ms": ms(LONG_MS), "deadline_ms": ms(20_000)}
    client = Client(node.socket_path, namespace=space, deadline_ms=ms(20_000))
    keeper = Keeper(client)
    assert client.take("a", wait_ms=ms(10), **times) and client.renew("a", **times)
    assert client.claim("b", wait_ms=ms(10), grace_ms=ms(0), **times)
    assert client.claim_many(["c"], grace_ms=ms(0), **times).ok
    assert client.renew_many(["c"], **times).ok and client.renew_all(**times).count == 3
    assert keeper.take("d", **times) and keeper.claim("e", grace_ms=ms(0), **times)
    assert keeper.claim_many(["f"], grace_ms=ms(0), **times).ok
    with client.lock("g", ttl_ms=ms(LONG_MS), wait_ms=ms(10)), keeper.reserve("h").promote(**times):
        teardown = client.teardown("i", **times)
        assert client.heartbeat("i", **times)
        assert [lease.ttl_ms for lease in client.leases()] == [LONG_MS] * 9
        assert teardown.end(deadline_ms=ms(20_000))
    with client.watch(deadline_ms=ms(20_000)) as watch:
        next(watch)
    retention_ms = client.cluster_settings().values["tombstone_retention_ms"]
    client.cluster_set({"tombstone_retention_ms": ms(retention_ms)})
    assert client.shutdown(keeper, deadline_ms=ms(20_000)) == 0
    clock = ManualClock()
    clock.advance(ms(5))
    assert repr(clock.now_ms()) == repr(Limits(tombstone_retention_ms=ms(5)).tombstone_retention_ms)


def test_an_invitation_takes_a_timedelta(fake):
    fake.on_request = lambda peer, number, *_: peer.answer(number, fields={})
    with Client(fake.path) as client:
        client.cluster_invite(ttl_ms=timedelta(hours=2))
    assert fake.requests[0][2]["ttl_ms"] == 7_200_000


@pytest.mark.parametrize("verb", ["claim", "take"])
@pytest.mark.parametrize("wait_ms", [10_000, 60_000, timedelta(hours=1)])
def test_the_default_deadline_covers_the_wait(client, verb, wait_ms):
    client.claim("box", ttl_ms=50, owner="you", destroy=True)
    assert getattr(client, verb)("box", ttl_ms=30_000, wait_ms=wait_ms).kind is Kind.GRANTED
