"""Names the other client when ``with`` and ``async with`` are mixed up."""

from __future__ import annotations

from typing import NoReturn

from tenure.errors import WrongTypeError


class WrongWithError(WrongTypeError, AttributeError):
    """It is an AttributeError too, so that ``hasattr`` still finds no such method."""


def explain_missing(method: str, advice: str, *classes: type) -> None:
    """Looking the method up raises the advice. ``isinstance`` still finds no context manager of
    that kind, since the method that leaves the block stays absent."""

    class Missing:
        def __get__(self, instance: object, kind: type) -> NoReturn:
            raise WrongWithError(f"this {kind.__name__} {advice}")

    for kind in classes:
        setattr(kind, method, Missing())
