"""The parameter ``!permits``: its rules, and its form on the wire. docs/protocol.md, 1.6."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable

from tenure._internal.protocol import rules
from tenure.results import Permit

Permits = tuple[Permit, ...]


def permits_of(given: Iterable[Permit] | None) -> Permits:
    """Copies the caller's permits. An endless iterator is read only until it is too long."""
    if given is None:
        return ()
    if isinstance(given, (str, bytes)) or not isinstance(given, Iterable):
        raise rules.wrong_type("permits", given, "a list of Permit")
    is_finite = isinstance(given, Collection)
    return tuple(given if is_finite else itertools.islice(given, rules.PERMITS_MAX + 1))


def check_permits(permits: Permits, lease_key: str | None) -> None:
    """Raises InvalidError for the first rule that is broken."""
    if len(permits) > rules.PERMITS_MAX:
        raise rules.invalid("permits", str(len(permits)), rules.RULE_PERMITS)
    named = set()
    for permit in permits:
        _check_permit(permit)
        if permit.key == lease_key or permit.key in named:
            rule = rules.RULE_PERMIT_TWICE if permit.key in named else rules.RULE_PERMIT_OWN_KEY
            raise rules.invalid("key", rules.escape(permit.key.encode()), rule)
        named.add(permit.key)


def _check_permit(permit: object) -> None:
    if not isinstance(permit, Permit):
        raise rules.wrong_type("permits", permit, "Permit")
    rules.check_number("weight", permit.weight, 1, rules.U32_MAX, rules.RULE_WEIGHT)
    if permit.limit is not None:
        rules.check_number("limit", permit.limit, 1, rules.U32_MAX, rules.RULE_WEIGHT)
    if rules.check_flag("exclusive", permit.exclusive):
        if permit.weight != 1:
            raise rules.invalid("weight", str(permit.weight), rules.RULE_EXCLUSIVE)
        if permit.limit is not None:
            raise rules.invalid("limit", str(permit.limit), rules.RULE_EXCLUSIVE)
    if permit.limit is not None and permit.weight > permit.limit:
        raise rules.invalid("weight", str(permit.weight), rules.RULE_WEIGHT_FITS)
    rules.check_text("key", permit.key, rules.KEY_LEN_MAX, rules.RULE_KEY)


def encode_permit(permit: Permit) -> dict[str, object]:
    """One element of ``!permits``."""
    names: dict[str, object] = {"key": permit.key}
    if not permit.exclusive:
        names["weight"] = permit.weight
    if permit.limit is not None:
        names["limit"] = permit.limit
    if permit.exclusive:
        names["exclusive"] = True
    return names
