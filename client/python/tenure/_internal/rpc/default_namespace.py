"""The namespace of a client that was given none.

The command line obeys TENURE_NAMESPACE. A client only warns of it, because to obey it would move
the locks of programs that are already deployed.
"""

import functools
import logging
import os

from tenure._internal.protocol.rules import NAMESPACE_DEFAULT


class _NotGiven(str):
    """Shows as "default" in a signature, yet can be told from a caller's "default"."""


NOT_GIVEN: str = _NotGiven(NAMESPACE_DEFAULT)


def or_default(namespace: str) -> str:
    """Returns the caller's namespace, or else the default."""
    if namespace is not NOT_GIVEN:
        return namespace
    ignored = os.environ.get("TENURE_NAMESPACE")
    if ignored and ignored != NAMESPACE_DEFAULT:
        _warn_once(ignored)
    return NAMESPACE_DEFAULT


@functools.cache
def _warn_once(ignored: str) -> None:
    logging.getLogger("tenure").warning(
        "TENURE_NAMESPACE is %r, but the client ignores it and uses %r; pass namespace= to choose",
        ignored,
        NAMESPACE_DEFAULT,
    )
