"""What an argument that ends in ``_ms`` may be."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

Duration = int | float | timedelta
"""Milliseconds as an int or a whole float, or a timedelta."""

_MILLISECOND = timedelta(milliseconds=1)
_EXACT_MAX = 2**53  # A larger float is whole only because it has no digits left.
_ROUNDING_ERROR = 1e-6  # In floating point, 2.01 * 1000 is 2009.9999999999998.


def to_ms(value: object) -> Any:
    """Converts a whole float or a timedelta to int milliseconds, rounding a timedelta up.

    Any other value is returned as it is, so that the caller's own check refuses it by name.
    """
    if isinstance(value, timedelta):
        whole, rest = divmod(value, _MILLISECOND)
        return whole + 1 if rest and whole >= 0 else whole
    if isinstance(value, float) and abs(value) < _EXACT_MAX:
        return round(value) if abs(value - round(value)) < _ROUNDING_ERROR else value
    return value
