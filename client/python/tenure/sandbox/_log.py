"""The logger ``tenure.sandbox``. Its calls never raise, and each message is one printable line.

The pool logs in the middle of stops, and ``logging`` lets the errors of a program's filters and
record factory through.
"""

from __future__ import annotations

import contextlib
import logging
import sys
import traceback
from functools import partial

from tenure.sandbox.errors import printable

_logger = logging.getLogger("tenure.sandbox")


def log(level: int, message: str, *values: object, exc_info: bool = False, **fields: str) -> None:
    """``fields`` become attributes of the record, also if the record factory has set them."""
    try:
        if _logger.isEnabledFor(level):
            path, line, function, _ = _logger.findCaller(stacklevel=2)
            record = _logger.makeRecord(
                _logger.name, level, path, line, message, tuple(map(_escaped, values)),
                sys.exc_info() if exc_info else None, function,
            )
            vars(record).update(fields)
            _logger.handle(record)
    except Exception:
        if logging.raiseExceptions:  # as ``logging`` treats the error of a handler
            with contextlib.suppress(Exception):
                traceback.print_exc()


def _escaped(value: object) -> object:
    is_raw = isinstance(value, (str, BaseException)) and not str(value).isprintable()
    return printable(str(value)) if is_raw else value


debug = partial(log, logging.DEBUG)
info = partial(log, logging.INFO)
warning = partial(log, logging.WARNING)
exception = partial(log, logging.ERROR, exc_info=True)
