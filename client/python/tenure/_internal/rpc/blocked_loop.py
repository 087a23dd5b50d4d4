"""Warns when the blocking client waits in a thread whose event loop is running.

No other task of that loop runs meanwhile. If one of them has the key, the program hangs while its
leases are renewed. The warning goes to the logger, since a program may turn warnings into errors.
"""

import functools
import logging
import sys


def warn_if_on_loop(alternative: str = "tenure.aio") -> None:
    """Does not import asyncio, which is slow to load: a program with a loop has imported it."""
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    if running_loop is not None and running_loop() is not None:
        _warn_once(alternative)


@functools.cache
def _warn_once(alternative: str) -> None:
    logging.getLogger("tenure").warning(
        "the blocking client waits on a running event loop, and so stops all of its tasks, even "
        "one that would release the key; use %s there",
        alternative,
    )
