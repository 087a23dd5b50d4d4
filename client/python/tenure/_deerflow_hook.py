"""Changes a module of DeerFlow as soon as it has been imported, without importing it."""

from __future__ import annotations

import importlib.abc
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Callable, Sequence

Patch = Callable[[ModuleType], None]


def on_import(name: str, patch: Patch) -> None:
    """Calls ``patch`` with the module now if it is loaded, and whenever it is loaded later."""
    if not any(isinstance(one, _Finder) and one.name == name for one in sys.meta_path):
        sys.meta_path.insert(0, _Finder(name, patch))
    if name in sys.modules:
        patch(sys.modules[name])


class _Finder(importlib.abc.MetaPathFinder):
    """Lets the other finders find the module, and wraps its loader."""

    def __init__(self, name: str, patch: Patch) -> None:
        self.name = name
        self._patch = patch

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name != self.name:
            return None
        others = (one for one in sys.meta_path if one is not self and hasattr(one, "find_spec"))
        spec = next(filter(None, (one.find_spec(name, path, target) for one in others)), None)
        if spec is not None and spec.loader is not None:
            spec.loader = _Loader(spec.loader, self._patch)
        return spec


class _Loader(importlib.abc.Loader):
    def __init__(self, loader: importlib.abc.Loader, patch: Patch) -> None:
        self._loader = loader
        self._patch = patch

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)  # such as get_source, for tracebacks

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        self._patch(module)
