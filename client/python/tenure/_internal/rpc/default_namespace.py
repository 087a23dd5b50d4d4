"""The namespace of a client or a pool that was given none.

The command line obeys TENURE_NAMESPACE. A library that ignored it would give a key two holders, one
in each namespace. So would one that obeyed it, while older copies of its program run. So the
library refuses to start. It only warns if `tenure hold --namespace` has set the variable.
"""

import functools
import logging
import os

from tenure._internal.protocol.rules import NAMESPACE_DEFAULT
from tenure.errors import InvalidError


class _NotGiven(str):
    """Shows as its value in a signature, yet can be told from the same name given by a caller."""


NOT_GIVEN: str = _NotGiven(NAMESPACE_DEFAULT)
NOT_GIVEN_TO_POOL: str = _NotGiven("sandboxes")


def or_default(namespace: str) -> str:
    """Returns the caller's namespace, or else the default. Raises InvalidError if the caller has
    given none and TENURE_NAMESPACE names another."""
    if not isinstance(namespace, _NotGiven):
        return namespace
    default = str(namespace)
    named = os.environ.get("TENURE_NAMESPACE") or default
    if named != default:
        if os.environ.get("TENURE_NAMESPACE_OPTION") != named:
            raise InvalidError(
                f"TENURE_NAMESPACE is {named!r}, which only the command line obeys; pass "
                f"namespace={named!r} to share its locks, once all old copies of this program have "
                f"stopped, or namespace={default!r} to keep this program's leases apart",
                field="namespace",
            )
        _warn_once(named, default)
    return default


@functools.cache
def _warn_once(ignored: str, default: str) -> None:
    logging.getLogger("tenure").warning(
        "TENURE_NAMESPACE is %r, but the client ignores it and uses %r; pass namespace= to choose",
        ignored,
        default,
    )
