"""Stops the parent's calls and workers in a child that was forked under gevent or eventlet.

A fork ends the other threads, but it copies every greenlet. A greenlet that wakes inside the client
in a child therefore sleeps for ever. An exception would run the parent's cleanup in the child, and
in the main greenlet it would end the child.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from types import BuiltinFunctionType

from tenure._internal.rpc.process import process_stamp


def wait_in_process[T](wait: Callable[..., T], *arguments: object) -> T:
    """Calls a function that may let other greenlets run. If one of them forks, this returns only
    in the parent. The child can still kill the greenlet."""
    if isinstance(time.sleep, BuiltinFunctionType):
        return wait(*arguments)
    stamp = process_stamp()
    try:
        result = wait(*arguments)
    except Exception:
        _stop_in_child(stamp)
        raise
    _stop_in_child(stamp)
    return result


def _stop_in_child(stamp: object) -> None:
    while stamp != process_stamp():
        time.sleep(3600)
