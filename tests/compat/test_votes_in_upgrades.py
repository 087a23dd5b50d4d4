"""Three servers and two sidecars are upgraded in turn, and downgraded again."""
import os
import uuid

import pytest

import release
from python_holders import holding
from rolling_restarts import (await_voters, expect_voters, fleet, numbers, restart_in_turn,
                              with_role)
from takers import Takers

KEEPS_VOTES, GIVES_VOTES_AWAY = "7d1e4b66", "8dd0ffa9"  # 0.6.0 and 0.7.0
LAST_WITHOUT_ROLLBACK = "1ee6b66b"  # 0.10.0


def switch(nodes, binaries):
    for node in nodes:
        node.program = os.path.join(binaries, "tenured")
    restart_in_turn(nodes)


def switch_under_load(servers, sidecars, binaries):
    """Locks are held and new keys are taken at whichever nodes are not being restarted.
    None of them may be lost."""
    for switched, serving in (servers, sidecars), (sidecars, servers):
        sockets = [node.socket_path for node in serving]
        with holding(sockets, uuid.uuid4().hex) as check_holders, Takers(serving) as takers:
            switch(switched, binaries)
            takers.await_grants()
            check_holders()
        takers.check_tokens(switched[0])


@pytest.mark.timeout(600)
@pytest.mark.parametrize("commit", [KEEPS_VOTES, GIVES_VOTES_AWAY])
def case_votes_in_upgrade(commit):
    """No lease is lost on either way, and upgrading.md is right about the votes."""
    old, new = release.build(commit), os.environ["TENURE_BUILD"]
    with fleet(program=f"{old}/tenured") as (cluster, servers, sidecars):
        switch_under_load(servers, sidecars, new)
        upgraded = with_role(cluster, "voter")
        if commit == KEEPS_VOTES:
            expect_voters(cluster, servers)
        restart_in_turn(cluster.nodes)
        expect_voters(cluster, upgraded)

        for options in ["--no-vote"], []:  # the votes stay on the servers without it, too
            for node in sidecars:
                node.options = options
            restart_in_turn(sidecars)
            await_voters(cluster, servers)
        restart_in_turn(servers)
        expect_voters(cluster, servers)

        switch_under_load(servers, sidecars, old)
        return (f"the voters are {numbers(upgraded)} after the upgrade, and "
                f"{numbers(with_role(cluster, 'voter'))} after the way back")


@pytest.mark.timeout(600)
def case_no_vote_before_upgrade():
    """Sidecars that get no_vote first take no vote from the servers of 0.7.0."""
    old, new = release.build(GIVES_VOTES_AWAY), os.environ["TENURE_BUILD"]
    with fleet(program=f"{old}/tenured") as (cluster, servers, sidecars):
        for node in sidecars:
            node.options = ["--no-vote"]
        for node in sidecars + servers:
            switch([node], new)
            expect_voters(cluster, servers)


@pytest.mark.timeout(600)
def case_corrected_voters_in_upgrade():
    """Votes move between nodes that correct libraft's rollback and nodes that do not. No lease is
    lost on either way, and the votes return to the servers."""
    old, new = release.build(LAST_WITHOUT_ROLLBACK), os.environ["TENURE_BUILD"]
    with fleet(program=f"{old}/tenured") as (cluster, servers, sidecars):
        for binaries in new, old:
            switch_under_load(servers, sidecars, binaries)
            await_voters(cluster, servers)
