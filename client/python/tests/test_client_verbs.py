"""What each verb of the client says of a real node's answers."""

from __future__ import annotations

import pytest

from client_bed import NS_PER_MS
from tenure import Client, InvalidError, Item, Kind, Reason, State, UnavailableError, now_ns


def test_take_grants_and_names_whom_it_was_taken_from(client: Client) -> None:
    before_ns = now_ns()
    outcome = client.take("a", ttl_ms=60_000, meta=b"\x00m", identity=b"i")
    assert outcome.ok and outcome.kind is Kind.GRANTED and outcome.key == "a"
    assert outcome.deadline_ns is not None and outcome.ms_left == 60_000
    assert before_ns + 59_400 * NS_PER_MS <= outcome.deadline_ns <= now_ns() + 59_400 * NS_PER_MS
    taken = client.take("a", ttl_ms=60_000, owner="you")
    assert taken.holder is not None and taken.holder.owner == "me"
    assert taken.token is not None and outcome.token is not None and taken.token > outcome.token
    assert taken.position > outcome.position


def test_claim_is_refused_where_a_peer_has_it(client: Client) -> None:
    client.claim("a", ttl_ms=60_000, owner="you")
    refused = client.claim("a", ttl_ms=60_000)
    assert refused.kind is Kind.HELD and not refused.ok
    assert refused.holder is not None and refused.holder.owner == "you"
    assert refused.holder.state is State.OWN
    assert (refused.token, refused.ms_left, refused.deadline_ns) == (None, None, None)


def test_claim_again_was_held_before(client: Client) -> None:
    assert not client.claim("a", ttl_ms=60_000).held_before
    assert client.claim("a", ttl_ms=60_000).held_before


def test_claim_adopt_tells_the_grace_that_is_left(client: Client) -> None:
    client.claim("a", ttl_ms=60_000, owner="you")
    client.release("a", owner="you")
    outcome = client.claim("a", ttl_ms=60_000, grace_ms=600_000)
    assert outcome.kind is Kind.GRACE and outcome.grace_ms_left is not None
    assert 0 < outcome.grace_ms_left <= 600_000
    assert client.claim("a", ttl_ms=60_000, grace_ms=0).kind is Kind.GRANTED


def test_renew_never_creates_unless_it_is_asked_to(client: Client) -> None:
    assert client.renew("a", ttl_ms=60_000).kind is Kind.LAPSED
    made = client.renew("a", ttl_ms=60_000, reestablish=True, meta=b"m")
    assert made.kind is Kind.REESTABLISHED
    renewed = client.renew("a", ttl_ms=60_000, if_token=made.token)
    assert renewed.kind is Kind.RENEWED and renewed.token == made.token
    stale = client.renew("a", ttl_ms=60_000, if_token=1)
    assert stale.kind is Kind.STALE and stale.holder is not None
    assert stale.holder.token == made.token


def test_teardown_is_claimed_kept_alive_and_released(client: Client) -> None:
    client.take("a", ttl_ms=60_000)
    marker = client.claim("a", ttl_ms=60_000, destroy=True)
    assert client.heartbeat("a", ttl_ms=60_000, if_token=marker.token).kind is Kind.RENEWED
    lease = client.owner("a")
    assert lease is not None and lease.state is State.DEL
    assert client.release("a", if_token=marker.token).kind is Kind.RELEASED
    assert client.release("a").kind is Kind.NOT_OWNER
    assert client.owner("a") is None


def test_many_keys_are_answered_in_their_order(client: Client) -> None:
    client.take("b", ttl_ms=60_000, owner="you")
    outcomes = client.claim_many(["a", Item("b", meta=b"x"), "c", "a"], ttl_ms=60_000)
    assert [one.key for one in outcomes] == ["a", "b", "c", "a"]
    assert [one.ok for one in outcomes] == [True, False, True, True]
    renewed = client.renew_many((key for key in "abz"), ttl_ms=60_000)
    assert [one.kind for one in renewed] == [Kind.RENEWED, Kind.LOST, Kind.LAPSED]
    released = client.release_many([Item("a", if_token=outcomes[0].token), Item("c", if_token=1)])
    assert [one.kind for one in released] == [Kind.RELEASED, Kind.STALE]
    assert [lease and lease.owner for lease in client.owners(["b", "a", "c"])] == [
        "you", None, "me"
    ]


@pytest.mark.slow
def test_ten_thousand_keys_go_in_one_call(client: Client) -> None:
    keys = [f"k{number}" for number in range(10_000)]
    assert all(one.ok for one in client.claim_many(keys, ttl_ms=600_000))
    assert client.count().count == 10_000
    assert sum(1 for _ in client.leases(limit=999)) == 10_000
    assert client.release_all().count == 10_000


def test_renew_all_tells_what_left(client: Client) -> None:
    client.claim_many(["a", "b"], ttl_ms=60_000)
    first = client.renew_all(ttl_ms=60_000)
    assert (first.count, first.departures, first.list_again) == (2, (), False)
    assert first.deadline_ns > now_ns()
    client.take("a", ttl_ms=60_000, owner="you")
    second = client.renew_all(ttl_ms=60_000, set_version=first.set_version)
    assert second.count == 1 and second.set_version != first.set_version
    assert [(gone.key, gone.reason) for gone in second.departures] == [("a", Reason.TAKEN)]


def test_list_filters_and_pages(client: Client) -> None:
    client.claim_many(["x-1", "x-2", "y-1"], ttl_ms=60_000)
    client.claim("x-3", ttl_ms=60_000, destroy=True, owner="you")
    assert [lease.key for lease in client.list(prefix="x-").leases] == ["x-1", "x-2", "x-3"]
    page = client.list(prefix="x-", owner="me", limit=1)
    assert [lease.key for lease in page.leases] == ["x-1"] and page.more and not page.stale
    assert [lease.key for lease in client.list(after="x-1", state=State.OWN).leases] == [
        "x-2", "y-1"
    ]
    assert [lease.key for lease in client.leases(limit=1)] == ["x-1", "x-2", "x-3", "y-1"]
    assert client.count(state=State.DEL).count == 1
    assert client.list(stale=True).stale and client.count(stale=True).stale


def test_node_and_cluster_say_what_they_are(client: Client) -> None:
    assert client.hello().values["protocol"] == 1
    assert client.status().values["ready"] is True
    assert client.metrics().values
    assert [row["leader"] for row in client.members()] == [True]
    with pytest.raises(UnavailableError):
        client.cluster_transfer(deadline_ms=300)  # there is nobody else


def test_the_cluster_is_told_what_it_is_designed_for(client: Client) -> None:
    before = client.cluster_settings().values
    client.cluster_set({"replace_after_ms": 61_000, "standbys_wanted": 1})
    after = client.cluster_settings().values
    assert after == {**before, "replace_after_ms": 61_000, "standbys_wanted": 1}
    with pytest.raises(InvalidError, match="voters_wanted must be 1, 3 or 5"):
        client.cluster_set({"replace_after_ms": 62_000, "voters_wanted": 2})
    assert client.cluster_settings().values == after
    assert not client.cluster_invites() and client.cluster_revoke(7).count == 0


def test_the_access_policy_is_changed_and_shown(client: Client) -> None:
    rule = {"principal": "verbs", "namespace": "default"}
    client.access_change("grant", value="lock", owner_prefix="h:", **rule)
    client.access_change("bind_uid", principal="verbs", value=1234)
    made = client.access_token("verbs").values
    assert str(made["token_file"]).startswith("tenure_")
    rows = [tuple(row.values()) for row in client.access_show() if row["principal"] == "verbs"]
    assert rows == [
        ("token", "verbs", "", made["token_id"], "", ""),
        ("uid", "verbs", "", "1234", "", ""),
        ("rule", "verbs", "default", "lock", "h:", ""),
    ]
    assert client.whoami()[2]["value"] == "administrator"
    with pytest.raises(InvalidError, match="read, lock, take or manage"):
        client.access_change("grant", value="root", **rule)
    assert client.access_change("remove", principal="verbs").values["count"] == 3


def test_purge_ends_a_namespace(client: Client, space: str) -> None:
    client.claim_many(["a", "b"], ttl_ms=60_000)
    assert client.purge(namespace=space).count == 2
    assert client.count().count == 0


def test_namespaces_of_calls_keep_keys_apart(client: Client, space: str) -> None:
    client.take("a", ttl_ms=60_000)
    other = client.claim("a", ttl_ms=60_000, owner="you", namespace=space[:60] + "-2")
    assert other.kind is Kind.GRANTED


def test_an_invitation_for_ephemeral_nodes(client: Client) -> None:
    assert client.cluster_invite(ephemeral=True).values["join_token"]
    (invite,) = client.cluster_invites()
    assert client.cluster_revoke(int(str(invite["invite_id"]), 16)).count == 1
    assert invite["ephemeral"] is True
    with pytest.raises(InvalidError):
        client.cluster_invite(uses=2, ephemeral=True)
