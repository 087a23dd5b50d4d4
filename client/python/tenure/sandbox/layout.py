"""The usual directories of sandboxes, under one root::

    ROOT/users/USER/shared                                 at /mnt/shared
    ROOT/users/USER/threads/THREAD/user-data/workspace     at /mnt/user-data/workspace

The mounted directories have mode 777, because a container may run as any uid. The root has mode
700, which keeps the other users of the host out of them. Each directory is opened relative to its
parent and without following a symlink, so nothing outside the root is ever made or changed.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import stat
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import BinaryIO, Literal

from tenure import derive_id
from tenure.sandbox.config import invalid
from tenure.sandbox.errors import SandboxError
from tenure.sandbox.spec import Mount, Spec, host_path

THREAD_TARGET = "/mnt/user-data"
_SHARED_TARGET = "/mnt"
_OPEN_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Layout:
    """A ``spec`` function that makes a user's and a thread's directories and mounts them.

    Args:
        root: the directory for all of them, as this process sees it.
        per_thread: the names of a thread's directories, mounted below /mnt/user-data.
        shared: the names of the directories that a user's threads share, mounted below /mnt.
        read_only: those of these names that the sandbox may only read.
        host_root: ``root`` as the engine's host sees it, if this process runs in a container.
    """

    def __init__(
        self,
        root: str | os.PathLike[str],
        *,
        per_thread: Sequence[str] = ("workspace", "uploads", "outputs"),
        shared: Sequence[str] = ("shared",),
        read_only: Sequence[str] = (),
        host_root: str | os.PathLike[str] | None = None,
    ) -> None:
        if not isinstance(root, (str, os.PathLike)) or not os.fspath(root):
            raise invalid("root", root, "must be the path of a directory")
        self._root = Path(host_path("root", os.path.abspath(os.path.expanduser(root))))
        self._host_root = self._root if host_root is None else host_path("host_root", host_root)
        self._per_thread = _check_names("per_thread", per_thread)
        self._shared = _check_names("shared", shared)
        self._read_only = _check_names("read_only", read_only)
        names = (*self._per_thread, *self._shared)
        if len(set(names)) < len(names) or {"threads", "user-data"} & set(self._shared):
            raise invalid("shared", names, "must not repeat a name, or be threads or user-data")
        if not set(self._read_only) <= set(names):
            raise invalid("read_only", read_only, f"must be among {', '.join(names)}")

    def __call__(self, user: str, thread: str | None = None) -> Spec:
        """Makes what is missing. Without a thread there are only the shared directories."""
        names = self._shared if thread is None else (*self._per_thread, *self._shared)
        places = {name: self._parts(user, thread, name) for name in names}
        mounts = [
            Mount(
                self._host_root.joinpath(*parts),
                f"{_SHARED_TARGET if name in self._shared else THREAD_TARGET}/{name}",
                read_only=name in self._read_only,
            )
            for name, parts in places.items()
        ]
        with contextlib.ExitStack() as opened:
            try:
                root = self._open_root(opened)
                for parts in places.values():
                    self._make(root, parts, opened)
            except OSError as error:
                raise SandboxError(f"cannot make directories in {self._root}: {error}") from error
        return Spec(mounts=mounts, read_only=[one.target for one in mounts if one.read_only])

    def path(self, user: str, thread: str | None, name: str) -> Path:
        """Where this process finds one of the directories. It makes nothing."""
        names = self._shared if thread is None else (*self._per_thread, *self._shared)
        if name not in names:
            raise invalid("name", name, f"must be among {', '.join(names)}")
        return self._root.joinpath(*self._parts(user, thread, name))

    def open(
        self,
        user: str,
        thread: str | None,
        name: str,
        file: str | os.PathLike[str],
        mode: Literal["rb", "wb"] = "rb",
    ) -> BinaryIO:
        """Opens the regular file at the relative path ``file`` in one of the directories. It
        follows no symlink, because a sandbox can point one at any file of the gateway."""
        path = self.path(user, thread, name)
        parts = (*path.relative_to(self._root).parts, *_file_parts(file))
        if mode not in ("rb", "wb"):
            raise invalid("mode", mode, "must be rb or wb")
        if mode == "wb":
            self(user, thread)
        with contextlib.ExitStack() as opened:
            parent, path = self._open_root(opened), self._root
            for part in parts[:-1]:
                path /= part
                is_new = mode == "wb" and not os.path.lexists(path)
                parent = _open_directory(path, parent, 0o777 if is_new else None, opened)
                if is_new:
                    _set_mode(parent, 0o777)
            descriptor = _open_file(path / parts[-1], parent, mode == "wb")
        return os.fdopen(descriptor, mode)

    def _parts(self, user: str, thread: str | None, name: str) -> tuple[str, ...]:
        if thread is None or name in self._shared:
            return ("users", user_key(user), name)
        return (*thread_parts(user_key(user), thread_key(user, thread)), name)

    def _open_root(self, opened: contextlib.ExitStack) -> int:
        self._root.parent.mkdir(parents=True, exist_ok=True)
        root = _open_directory(self._root, None, 0o700, opened)
        status = os.fstat(root)
        if status.st_uid != os.geteuid():
            raise SandboxError(
                f"{self._root} belongs to uid {status.st_uid}, who could read every sandbox's "
                f"files; chown it to uid {os.geteuid()}, or choose another root"
            )
        if status.st_mode & 0o077:
            # A directory such as /tmp or /srv serves others too, so only a person may close it.
            if status.st_mode & stat.S_ISVTX or set(os.listdir(root)) - {"users", "lost+found"}:
                raise SandboxError(
                    f"{self._root} is open to other users and is not the pool's alone; "
                    "chmod 700 it, or choose a new directory as the root"
                )
            os.fchmod(root, 0o700)
        return root

    def _make(self, root: int, parts: tuple[str, ...], opened: contextlib.ExitStack) -> None:
        parent, path = root, self._root
        for part in parts[:-1]:
            path /= part
            parent = _open_directory(path, parent, 0o755, opened)
            _set_mode(parent, 0o755)
        try:
            _set_mode(_open_directory(path / parts[-1], parent, 0o777, opened), 0o777)
        except PermissionError:
            # A container's root user may have given the directory to another uid and closed it.
            os.stat(parts[-1], dir_fd=parent, follow_symlinks=False)


def user_key(user: str) -> str:
    """A plain name stays readable. Any other becomes a digest, which no plain name can equal."""
    digest = derive_id(user).id
    return user if re.fullmatch("[a-z0-9][a-z0-9_-]{0,62}", user) else f"_{digest}"


def thread_key(user: str, thread: str) -> str:
    """Differs between users, and is the same in every version."""
    return derive_id(user, thread).id


def thread_parts(user_name: str, thread_name: str) -> tuple[str, ...]:
    """The path that DeerFlow's provisioner mounts from a volume, so that one root serves both."""
    return ("users", user_name, "threads", thread_name, "user-data")


def _file_parts(file: object) -> tuple[str, ...]:
    text = os.fspath(file) if isinstance(file, os.PathLike) else file
    if isinstance(text, str) and "\0" not in text and not text.startswith("/"):
        if (parts := PurePosixPath(text).parts) and ".." not in parts:
            return parts
    raise invalid("file", file, "must be a relative path without ..")


def _open_file(path: Path, parent: int, is_write: bool) -> int:
    """O_NONBLOCK keeps a FIFO from holding the caller, and has no effect on a regular file."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC if is_write else os.O_RDONLY
    flags |= os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
    refusal = SandboxError(f"{path} must be a regular file, and not a symlink to one")
    try:
        file = os.open(path.name, flags, 0o666, dir_fd=parent)
    except OSError as error:
        if error.errno in (errno.ELOOP, errno.ENXIO, errno.EISDIR):
            raise refusal from None
        raise
    mode = os.fstat(file).st_mode
    if not stat.S_ISREG(mode):
        os.close(file)
        raise refusal
    if is_write:
        _set_mode(file, mode & 0o777 | 0o666)
    return file


def _open_directory(
    path: Path, parent: int | None, mode: int | None, opened: contextlib.ExitStack
) -> int:
    """Makes a missing directory, unless ``mode`` is None."""
    name = str(path) if parent is None else path.name
    if mode is not None:
        with contextlib.suppress(FileExistsError):
            os.mkdir(name, mode, dir_fd=parent)
    try:
        directory = os.open(name, _OPEN_FLAGS, dir_fd=parent)
    except NotADirectoryError:
        raise SandboxError(f"{path} is a symlink or a file, and must be a directory") from None
    opened.callback(os.close, directory)
    return directory


def _set_mode(descriptor: int, mode: int) -> None:
    """The umask has no say, and the owner of a file that is no longer ours has the last."""
    if os.fstat(descriptor).st_mode & 0o777 != mode:
        with contextlib.suppress(PermissionError):
            os.fchmod(descriptor, mode)


def _check_names(field: str, names: Sequence[str]) -> tuple[str, ...]:
    if not isinstance(names, (list, tuple)) or not all(
        isinstance(name, str) and re.fullmatch(r"\.?[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}", name)
        for name in names
    ):
        raise invalid(field, names, "must be a list of directory names of A-Z a-z 0-9 _ . -")
    return tuple(names)
