"""How a client is pickled and copied.

A pickle has the arguments of the public constructor in place of the attributes that this sets, and
so names no internal module. A subclass keeps its own attributes, ``__getstate__`` and
``__setstate__``, and its constructor is not called.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

Attributes = dict[str, Any]
Construct = Callable[[Attributes, Attributes], Attributes]
"""Takes the constructor's arguments and further attributes, and returns all attributes."""

_CONSTRUCTED = ("_namespace", "_owner", "_deadline_ms", "_pool", "_generated", "_lock_owners")


def reduce_client(client: object, construct: Construct) -> tuple[Any, ...]:
    """The client's ``__reduce__``. The pickle names ``construct``, so its module must be public."""

    def wrap(state: object) -> object:
        if type(state) is tuple:  # With ``__slots__``, the state is a pair of dictionaries.
            return tuple(map(wrap, state))
        if isinstance(state, dict) and all(name in state for name in _CONSTRUCTED):
            return _State(state, construct)
        return state

    return object.__new__, (type(client),), wrap(client.__getstate__())


class _State(Attributes):
    """The attributes of a client. A shallow copy takes them as they are."""

    def __init__(self, attributes: Attributes, construct: Construct) -> None:
        super().__init__(attributes)
        self._construct = construct

    def __reduce__(self) -> tuple[Any, ...]:
        """A pickle has neither connections nor a generated owner."""
        return self._construct, (self._arguments(), self._added())

    def __deepcopy__(self, memo: dict[int, Any]) -> Attributes:
        """A deep copy has no connections, but keeps a generated owner."""
        kept = self._added() | {"_generated": self["_generated"]}
        return self._construct(self._arguments(), copy.deepcopy(kept, memo))

    def _arguments(self) -> Attributes:
        return {
            "socket_path": self["_pool"].address(),
            "namespace": self["_namespace"],
            "owner": self["_owner"],
            "deadline_ms": self["_deadline_ms"],
            "connections_idle_max": self["_pool"].idle_max(),
        }

    def _added(self) -> Attributes:
        return {name: value for name, value in self.items() if name not in _CONSTRUCTED}
