"""What one sandbox is made of: its mounts, its environment, and options for the backend.

A ``Spec`` copies and checks its arguments when it is made, so a bad one fails before the pool has
taken a lease or called the backend.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import PurePath, PurePosixPath, PureWindowsPath
from typing import Any

from tenure.sandbox.config import invalid


@dataclass(frozen=True, init=False)
class Mount:
    """The file or directory ``source`` of the engine's host, at ``target`` in the sandbox."""

    source: str
    target: str
    read_only: bool

    def __init__(
        self,
        source: str | os.PathLike[str],
        target: str | os.PathLike[str],
        read_only: bool = False,
    ) -> None:
        if not isinstance(read_only, bool):
            raise invalid("read_only", read_only, "must be True or False")
        vars(self).update(
            source=str(host_path("source", source)),
            target=str(_sandbox_path("target", target)),
            read_only=read_only,
        )


@dataclass(frozen=True, kw_only=True)
class Spec:
    """A bad value raises InvalidError.

    Attributes:
        mounts: no two with the same target.
        env: environment variables.
        options: for the backend, such as an image or a memory limit; values that JSON can hold.
        read_only: paths in the sandbox that no mount may make writable.
    """

    mounts: Sequence[Mount] = ()
    env: Mapping[str, str] = field(default_factory=dict, repr=False)  # it may hold secrets
    options: Mapping[str, Any] = field(default_factory=dict)
    read_only: Sequence[str] = ()

    def __post_init__(self) -> None:
        mounts = _as_tuple("mounts", self.mounts)
        if not all(isinstance(mount, Mount) for mount in mounts):
            raise invalid("mounts", self.mounts, "must be a list of Mount")
        targets = [mount.target for mount in mounts]
        for target in targets:
            if targets.count(target) > 1:
                raise invalid("mounts", target, "must not have the same target twice")
        paths = [_sandbox_path("read_only", one) for one in _as_tuple("read_only", self.read_only)]
        for path in paths:
            _check_read_only(path, mounts)
        vars(self).update(
            mounts=mounts,
            env=_checked_env(self.env),
            options=_checked_options(self.options),
            read_only=tuple(map(str, paths)),
        )

    def extend(
        self,
        *,
        mounts: Sequence[Mount] = (),
        env: Mapping[str, str] | None = None,
        options: Mapping[str, Any] | None = None,
        read_only: Sequence[str] = (),
    ) -> Spec:
        """A copy with these added. A variable or option of the same name is replaced."""
        return Spec(
            mounts=(*self.mounts, *_as_tuple("mounts", mounts)),
            env={**self.env, **_checked_env({} if env is None else env)},
            options={**self.options, **_checked_options({} if options is None else options)},
            read_only=(*self.read_only, *_as_tuple("read_only", read_only)),
        )

    def as_dict(self) -> dict[str, Any]:
        """Mounts, environment and options for JSON. A mount comes after the mounts above it."""
        mounts = [asdict(mount) for mount in sorted(self.mounts, key=lambda mount: mount.target)]
        return {"mounts": mounts, "env": dict(self.env), "options": dict(self.options)}

    @property
    def digest(self) -> str:
        """64 hexadecimal digits that are equal for equal specifications, in whatever order."""
        return hashlib.sha256(json.dumps(self.as_dict(), sort_keys=True).encode()).hexdigest()


def check_nested_sources(spec: Spec) -> None:
    """Refuses a source that passes through a symlink inside a writable mount. A sandbox can have
    made that link, and the engine would follow it to any path of the host. This reads the disk."""
    writable = [PurePath(mount.source) for mount in spec.mounts if not mount.read_only]
    for mount in spec.mounts:
        for path in (PurePath(mount.source), *PurePath(mount.source).parents):
            if any(parent in path.parents for parent in writable) and os.path.islink(path):
                raise invalid("source", str(path), "must not be a symlink in a writable mount")


def host_path(name: str, value: object) -> PurePath:
    """An absolute path in its own style: the engine's host may run Windows."""
    text = _path_text(name, value)
    is_windows = re.match(r"[A-Za-z]:[\\/]|\\\\", text)
    return _absolute(name, PureWindowsPath(text)) if is_windows else _posix_path(name, text)


def _sandbox_path(name: str, value: object) -> PurePath:
    path = _posix_path(name, _path_text(name, value))
    if not path.name:
        raise invalid(name, value, "must not be the root directory")
    return path


def _posix_path(name: str, text: str) -> PurePath:
    return _absolute(name, PurePosixPath(re.sub("^/+", "/", text)))


def _absolute(name: str, path: PurePath) -> PurePath:
    if not path.is_absolute() or ".." in path.parts:
        raise invalid(name, str(path), "must be an absolute path without ..")
    return path


def _path_text(name: str, value: object) -> str:
    text = os.fspath(value) if isinstance(value, os.PathLike) else value
    if not isinstance(text, str) or re.search("[\0-\x1f\ud800-\udfff]", text):
        raise invalid(name, value, "must be a path in UTF-8 without control characters")
    return text


def _check_read_only(path: PurePath, mounts: Sequence[Mount]) -> None:
    """The mount that holds ``path`` and all mounts below it must be read-only, and no writable
    mount may show their files at another place."""
    by_target: dict[PurePath, Mount] = {PurePosixPath(mount.target): mount for mount in mounts}

    def holder(place: PurePath) -> Mount | None:
        return next((by_target[one] for one in (place, *place.parents) if one in by_target), None)

    for place in (path, *(target for target in by_target if path in target.parents)):
        if (mount := holder(place)) is None:
            continue
        source = host_path("source", mount.source) / place.relative_to(mount.target)
        for other in (one for one in mounts if not one.read_only):
            other_source = host_path("source", other.source)
            is_writable = other is mount or other_source.is_relative_to(source)
            if source.is_relative_to(other_source):
                alias = PurePosixPath(other.target, *source.relative_to(other_source).parts)
                is_writable = holder(alias) is other
            if is_writable:
                raise invalid("mounts", other, f"must leave {path} read-only")


def _as_tuple(name: str, values: Any) -> tuple[Any, ...]:
    if isinstance(values, (str, bytes, Mapping)) or not hasattr(values, "__iter__"):
        raise invalid(name, values, "must be a list")
    return tuple(values)


def _checked_env(env: object) -> dict[str, str]:
    if not isinstance(env, Mapping):
        raise invalid("env", type(env), "must be a dict of strings")
    for name, value in env.items():
        if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_.-]*", name):
            raise invalid("env", name, "must have names of A-Z a-z 0-9 _ . -, a letter or _ first")
        if not isinstance(value, str) or re.search("[\0\ud800-\udfff]", value):
            raise invalid("env", name, "must have a string in UTF-8 without NUL for each name")
    return dict(env)


def _checked_options(options: object) -> dict[str, Any]:
    """Returns a deep copy, so that the caller cannot change what the digest covers."""
    try:
        if isinstance(options, Mapping) and all(isinstance(name, str) for name in options):
            return dict(json.loads(json.dumps(dict(options), allow_nan=False)))
    except (TypeError, ValueError):
        pass
    raise invalid("options", options, "must be a dict that JSON can hold")
