"""The tables of contract.py, played through each path."""
import time

import pytest

import interfaces
from contract import Player
from harness import Cluster, wait_until
from http_api import HttpApi


def cluster_paths(cluster, wanted):
    """The API of the leader, of a follower and of a node that has no vote; the command line of the
    same."""
    leader = cluster.leader()

    def settled():  # roles are given one after the other
        others = [(node, node.status()["role"]) for node in cluster.followers()]
        followers = [node for node, role in others if role == "voter"]
        spares = [node for node, role in others if role in ("none", "spare")]
        return len(followers) == 2 and len(spares) == 1 and (followers, spares)
    followers, spares = wait_until(settled, "three voters, two standbys and a spare")
    for role, node in (("leader", leader), ("follower", followers[0]), ("spare", spares[0])):
        if wanted == "api":
            yield interfaces.Socket(f"API of the {role}", node.api())
        if wanted == "port" and role != "spare":  # A spare has no certificate.
            yield interfaces.Port(f"network port of the {role}", node.remote(cluster.token_file()))
        if wanted == "http" and role != "leader":  # a spare has no certificate
            yield interfaces.Http(f"HTTP at the {role}",
                                  HttpApi(node, cluster.token_file(), tls=role != "spare"))
        if wanted == "cli" and role != "follower":
            yield interfaces.CommandLine(f"CLI at the {role}", cluster.program("tenure"),
                                         node.socket_path)


def play(player):
    path = player.path
    try:
        player.play()
    finally:
        path.close()
    print(f"{path.name}: {player.checks} checks of {len(player.cells)} cells")
    assert player.checks and not player.wrong, f"{path.name}: {player.wrong} wrong"


@pytest.mark.pure
@pytest.mark.quick
@pytest.mark.usefixtures("build")
def case_state_machine():
    play(Player(interfaces.StateMachine(interfaces.driver_path())))


@pytest.mark.timeout(400)
@pytest.mark.parametrize("kind", ["api", "port", "http", "cli"])
def case_contract(kind):
    began_s = time.monotonic()
    # Three voters, two standbys and a spare.
    with Cluster(6, options=["--http", "127.0.0.1:0"], with_api=True) as cluster:
        for path in cluster_paths(cluster, kind):
            play(Player(path, age_ms=lambda: (time.monotonic() - began_s) * 1000))
