"""The contract of a node: what it says of itself and of its cluster of one."""

from __future__ import annotations

from nodes import Wire


def test_hello_names_versions_and_the_cluster(wire: Wire) -> None:
    fields = wire.ask("hello")["fields"]
    assert set(fields) == {"version", "protocol", "cluster_id", "generation", "node_id",
                           "has_leader"}
    assert fields["protocol"] == 1 and len(fields["cluster_id"]) == 32


def test_status_says_that_the_node_is_ready(wire: Wire) -> None:
    fields = wire.ask("status")["fields"]
    assert (fields["live"], fields["ready"], fields["write"]) == (True, True, True)
    assert (fields["role"], fields["state"], fields["reason"]) == ("voter", "leader", "")


def test_members_are_one_leading_voter(wire: Wire) -> None:
    [member] = wire.ask("members")["members"]
    names = {"id", "name", "address", "role", "state", "since_s", "leader", "self", "lag_entries"}
    assert set(member) == names | {"version", "tls", "old_keys", "ephemeral"}
    assert (member["role"], member["leader"], member["self"]) == ("voter", True, True)


def test_a_cluster_that_is_born_already_is_not_born_again(wire: Wire) -> None:
    before = wire.ask("hello")["fields"]
    again = wire.ask("cluster_init")["fields"]
    assert again.pop("text") == "this node belonged to the cluster already: nothing was changed"
    assert again == before


def test_leadership_is_where_it_was_wanted(wire: Wire) -> None:
    own = wire.ask("hello")["fields"]["node_id"]
    done = wire.ask("cluster_transfer", node_id=int(own, 16))
    assert done["fields"] == {"text": f"{own} leads already"}


def test_a_cluster_of_one_has_nobody_to_hand_leadership_to(wire: Wire) -> None:
    error = wire.refusal("cluster_transfer")
    assert (error["code"], error["status"]) == ("UNAVAILABLE", "HINDERED")
