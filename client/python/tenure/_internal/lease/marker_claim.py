"""Claims a teardown marker so that no other teardown shares it, not even one of the same owner.

A node grants ``claim`` destroy of an owner's own marker again. So each teardown sends a random
nonce as the marker's identity: on the marker of another teardown the node answers MISMATCH and
changes nothing, and a repeat after UNKNOWN is granted only on our own.

A lease that has an identity of its own refuses the nonce, too. It is turned into a marker by its
token instead, which only one teardown can do, since the marker gets a new token. No I/O.
"""

from __future__ import annotations

import os
from dataclasses import replace

from tenure.errors import UnknownError
from tenure.results import Kind, Outcome, State


class MarkerClaim:
    """Send ``claim`` destroy with ``if_token`` and ``identity`` until ``answered`` gives an
    outcome. If a call ends UNKNOWN, set ``unknown`` and send the same again."""

    def __init__(self, if_token: int | None) -> None:
        self._guard = if_token
        self._nonce = b"teardown-" + os.urandom(8).hex().encode()  # `tenure owner` shows it
        self.if_token = if_token
        self.identity: bytes | None = self._nonce
        self.unknown: UnknownError | None = None
        self.is_undecidable = False  # there is a marker, and nothing tells whether it is ours

    def answered(self, outcome: Outcome) -> Outcome | None:
        """The outcome of the teardown; None: ask again, unless ``is_undecidable``."""
        holder = outcome.holder
        if outcome.kind is Kind.GRANTED:
            return outcome
        is_marker = holder is not None and holder.state is State.DEL
        may_be_ours = self.unknown is not None and outcome.kind is Kind.STALE and is_marker
        if self.identity is None:  # the lease changed before its token reached the node
            self.is_undecidable = may_be_ours
            self.if_token, self.identity = self._guard, self._nonce
        elif holder is not None and may_be_ours:
            self.if_token = holder.token  # the nonce tells whose it is
        elif holder is None or outcome.kind is not Kind.MISMATCH:
            return outcome
        elif is_marker:
            return replace(outcome, kind=Kind.TEARDOWN)
        else:
            self.if_token, self.identity = holder.token, None
        return None
