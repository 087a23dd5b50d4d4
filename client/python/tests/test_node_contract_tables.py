"""The contract of a node, as tests/contract has it: a real node and the one in memory pass alike.

The decision table with every guard and identity, the stories, the edges and what is INVALID. What
they do not say (sets, pages, graces, the values of INVALID, the shape of messages) stands in the
files beside this one, as literals too.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from nodes import load

contract = load("contract", "contract")
interfaces = load("contract", "interfaces")
api = load("cluster/support", "api")


@pytest.fixture
def player(socket_path: str) -> Iterator[Any]:
    """Plays the tables of tests/contract; raises contract.Wrong."""
    player = contract.Player(interfaces.Socket("API", api.Api(socket_path)))
    yield player
    player.path.close()


def _cells() -> Iterator[Any]:
    for _, (op, guard, identity, *expected) in contract.rows("cells.txt"):
        assert len(expected) == len(contract.STATES)
        for state, literal in zip(contract.STATES, expected):
            name = f"{op} guard={guard} identity={identity} {state}"
            yield pytest.param(op, guard, identity, state, literal, id=name)


@pytest.mark.parametrize(("op", "guard", "identity", "state", "literal"), [*_cells()])
def test_cell(
    player: Any, op: str, guard: str, identity: str, state: str, literal: str
) -> None:
    player.cell(op, guard, identity, state, literal)


def _stories() -> Iterator[Any]:
    name, steps = "", []
    for where, words in contract.rows("stories.txt"):
        if words[0] != "story":
            steps.append((where, words))
            continue
        if steps:
            yield pytest.param(steps, id=name)
        name, steps = " ".join(words[1:]), []
    yield pytest.param(steps, id=name)


@pytest.mark.parametrize("steps", [*_stories()])
def test_story(player: Any, steps: list[Any]) -> None:
    player.story(steps)


def _rows(name: str) -> Iterator[Any]:
    for where, words in contract.rows(name):
        yield pytest.param(words, id=f"{where} {' '.join(words[:3])}")


@pytest.mark.parametrize("words", [*_rows("invalid.txt")])
def test_what_is_invalid(player: Any, words: list[str]) -> None:
    op, name, value, field, _, *rule = words
    player.invalid(op, name, contract.parse(value), field, " ".join(rule))


@pytest.mark.parametrize("words", [*_rows("edges.txt")])
def test_what_is_just_inside(player: Any, words: list[str]) -> None:
    op, name, value, outcome = words
    player.edge(op, name, contract.parse(value), outcome)
