"""Notices that DeerFlow has changed where the plugin relies on it.

DeerFlow has no supported way to add a store, so any of its commits may change what the plugin uses.
Each such change becomes one IncompatibleError, which stops the start and names the cure.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Iterator

from tenure.errors import IncompatibleError, TenureError


@contextlib.contextmanager
def expecting_known_version() -> Iterator[None]:
    """Surrounds code that uses DeerFlow's names, and takes its failure for a change of DeerFlow.
    Tenure's own errors pass, and so does the ImportError for a package that is not installed."""
    try:
        yield
    except TenureError:
        raise
    except Exception as error:
        if isinstance(error, ImportError) and not (error.name or "").startswith("deerflow."):
            raise
        raise _unknown_version(f"{type(error).__name__}: {error}") from error


def check_built(built: object, ours: type) -> None:
    """What DeerFlow's factory has built must be of our class."""
    if not isinstance(built, ours):
        raise _unknown_version(f"its factory builds a {type(built).__name__}")


def check_members(theirs: type, ours: object) -> None:
    """Our object must have each public member of DeerFlow's class: either both inherit the same
    one, or ours has its own, with the same parameters and the same name for its result's type."""
    own = {**vars(type(ours)), **vars(ours)}
    for name, member in inspect.getmembers(theirs):
        if name.startswith("_") or getattr(type(ours), name, NotImplemented) is member:
            continue
        if name not in own or _way_to_call(own[name]) != _way_to_call(member):
            raise _unknown_version(f"{theirs.__name__}.{name} is new or has changed")


def _way_to_call(member: object) -> object:
    if not callable(member):
        return None
    signature = inspect.signature(member)
    untyped = [one.replace(annotation=one.empty) for one in signature.parameters.values()]
    result = signature.return_annotation  # a string, unless its module evaluates annotations
    return inspect.iscoroutinefunction(member), untyped, str(getattr(result, "__name__", result))


def _unknown_version(cause: str) -> IncompatibleError:
    return IncompatibleError(
        f"Tenure does not know this version of DeerFlow ({cause}); upgrade the package tenure, or "
        "go back to the previous version of DeerFlow"
    )
