"""Ids that are derived from what they stand for, such as a user and a thread.

The digest is SHA-256; a part is preceded by its length, so that no two lists of parts give the same
bytes. docs/protocol.md, part 3, says how, tests/golden/derived_ids.hex has examples.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from tenure._internal.protocol import rules

RULE_PARTS = "must be strings that can be encoded as UTF-8"

_LENGTH_LEN = 8  # of the number before a part
_ID_LEN = 32  # half of the digits: short enough for a container's name


@dataclass(frozen=True)
class DerivedId:
    """A key and what it was derived from.

    Attributes:
        id: 32 hexadecimal digits, the key.
        identity: the whole digest, 32 bytes. Pass it with every ``take`` and ``claim`` of the key:
            whoever comes to the same key from other parts is answered MISMATCH then, instead of
            getting somebody else's sandbox.
    """

    id: str
    identity: bytes


def derive_id(*parts: str) -> DerivedId:
    """The id of these texts: equal ones give equal ids in every process and language.

    Their order counts, and where one ends and the next begins. Raises InvalidError for what is no
    text::

        derived = tenure.derive_id(user, thread)
        client.claim(derived.id, ttl_ms=30_000, identity=derived.identity)
    """
    digest = hashlib.sha256()
    for part in parts:
        data = _bytes_of(part)
        digest.update(len(data).to_bytes(_LENGTH_LEN, "big"))
        digest.update(data)
    return DerivedId(digest.hexdigest()[:_ID_LEN], digest.digest())


def _bytes_of(part: object) -> bytes:
    if not isinstance(part, str):
        raise rules.wrong_type("parts", part, "str", RULE_PARTS)
    if any("\ud800" <= char <= "\udfff" for char in part):
        raise rules.invalid("parts", rules.describe(part), RULE_PARTS)
    return part.encode("utf-8")
