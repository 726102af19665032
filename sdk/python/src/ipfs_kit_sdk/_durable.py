"""Local files that a power cut leaves whole: their bytes are on disk before they get their name."""

import ctypes
import errno
import os
import secrets
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import IO

# Above this number, one sync of the file system is cheaper than one for each file.
MAX_SINGLE_SYNCS = 32


def create(path: Path, mode: int) -> IO[bytes]:
    """A new file with this mode, less the umask. Fails if the file system takes two names for one, as when they differ in case."""
    return open(path, "xb", opener=lambda name, flags: os.open(name, flags, mode))


@contextmanager
def replacing(path: Path, mode: int = 0o666) -> Iterator[IO[bytes]]:
    """A file that takes the place of `path` once it is whole. It keeps an old file's permissions, unless `mode` is private."""
    if path.is_symlink() or (path.exists() and not path.is_file()):
        # Such as /dev/stdout.
        with path.open("wb") as file:
            yield file
        return

    partial = path.with_name(f".{secrets.token_hex(8)}.partial")
    try:
        is_replacing = path.exists()
        with create(partial, mode & stat.S_IRWXU if is_replacing else mode) as file:
            if is_replacing and mode & ~stat.S_IRWXU:
                _copy_permissions(path, partial)
            yield file
        _sync(partial)
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
    _sync(path.parent)


def rename_folder(source: Path, target: Path) -> None:
    """Syncs a folder, and gives it the name of an absent or empty one, whose permissions it keeps."""
    if target.exists():
        _copy_permissions(target, source)

    is_large = any(islice(source.rglob("*"), MAX_SINGLE_SYNCS, None))
    if is_large and sys.platform == "linux":
        _sync_file_system(source)
    else:
        for path in (*source.rglob("*"), source):
            if not path.is_symlink():
                _sync(path)

    source.rename(target)
    _sync(target.parent)


def _copy_permissions(old: Path, new: Path) -> None:
    status = old.stat()
    if sys.platform != "win32":
        # A user may set only the group, and only to one of theirs.
        with suppress(OSError):
            os.chown(new, status.st_uid if os.geteuid() == 0 else -1, status.st_gid)
    new.chmod(stat.S_IMODE(status.st_mode))


def _sync(path: Path) -> None:
    # Windows syncs only files, and only through a descriptor for writing.
    is_windows = sys.platform == "win32"
    if is_windows and path.is_dir():
        return

    descriptor = os.open(path, os.O_RDWR if is_windows else os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        # Some network file systems cannot sync a folder.
        if error.errno != errno.EINVAL:
            raise
    finally:
        os.close(descriptor)


def _sync_file_system(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(folder))
    finally:
        os.close(descriptor)
