"""Runs a function that imports DeerFlow, but no sooner than the program can bear it.

``install()`` may run from a .pth file, before the main program has begun. DeerFlow would then miss
its .env file, and Python would ignore any error and run the program.
"""

from __future__ import annotations

import importlib.abc
import re
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

# DeerFlow's factory imports it for each store, so no program gets past it, whatever its provider.
_STORE_MODULE = re.compile(r"deerflow\..*ownership\.redis")


def run_when_safe(action: Callable[[], None], packages: Sequence[str]) -> None:
    """Calls ``action`` now if the main program runs from a file, or has imported one of the
    packages. Otherwise each import of such a package or of DeerFlow's Redis store calls it, and
    fails with its error. It takes the place of an earlier action that still waits."""
    cancel_waiting()
    if hasattr(sys.modules["__main__"], "__file__") or sys.modules.keys() & packages:
        action()
    else:
        sys.meta_path.insert(0, _Finder(action, packages))


def cancel_waiting() -> None:
    sys.meta_path[:] = [one for one in sys.meta_path if not isinstance(one, _Finder)]


class _Finder(importlib.abc.MetaPathFinder):
    """Lets the other finders find a module, and wraps its loader."""

    def __init__(self, action: Callable[[], None], packages: Sequence[str]) -> None:
        self._action = action
        self._packages = packages

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in self._packages and not _STORE_MODULE.fullmatch(name):
            return None
        others = (one for one in sys.meta_path if one is not self and hasattr(one, "find_spec"))
        spec = next(filter(None, (one.find_spec(name, path, target) for one in others)), None)
        if spec is not None:
            spec.loader = _Loader(spec.loader, self._action)
        return spec


class _Loader(importlib.abc.Loader):
    def __init__(self, loader: importlib.abc.Loader | None, action: Callable[[], None]) -> None:
        self._loader = loader  # None for a namespace package
        self._action = action

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)  # such as get_source, for tracebacks

    def exec_module(self, module: ModuleType) -> None:
        if self._loader is not None:
            self._loader.exec_module(module)
        self._action()
