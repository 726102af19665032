"""Writes the files of a version into a local folder, or into the user's cache."""

import hashlib
import os
import secrets
import shutil
import tarfile
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO

from . import _content, _durable, _modes, _samples
from ._origin import cache_folder
from ._session import Json, Session
from .errors import InvalidError

# The mode of a file by its path in the pulled folder.
ModeOf = Callable[[str], int]

# The mode in an archive of a file that records none.
UNRECORDED_MODE = 0o644
# The coarsest step of a file system's modification times.
CLOCK_STEP_SECONDS = 2


async def into_folder(session: Session, version: Json, part: str, folder: Path) -> Path:
    if _is_filled(folder):
        raise FileExistsError(f"{folder} is not empty, and versions must not mix")

    with _staging(folder) as staged:
        await _download(session, version, part, staged)
        await session.io.offload(partial(_durable.rename_folder, staged, folder))
    return folder


async def into_cache(session: Session, version: Json, part: str) -> Path:
    cache = cache_folder().resolve()
    # Versions with the same files may differ in their modes.
    name = version["id"] if version["has_executables"] else version["cid"]
    if part:
        name += "-" + hashlib.sha256(part.encode()).hexdigest()[:16]
    folder = _below(cache, name)
    if _is_filled(folder):
        if await session.io.offload(partial(_is_unchanged, folder)):
            return folder
        _set_aside(folder)

    with _staging(folder) as staged:
        await _download(session, version, part, staged)
        await session.io.offload(partial(_seal, folder, staged))
        try:
            await session.io.offload(partial(_durable.rename_folder, staged, folder))
        except OSError:
            # Another process may have filled the cache meanwhile.
            if not (staged.exists() and _is_filled(folder)):
                raise
    return folder


@contextmanager
def _staging(folder: Path) -> Iterator[Path]:
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=folder.parent) as scratch:
        staged = Path(scratch, "files")
        staged.mkdir()
        yield staged


def _stamp(file: Path) -> bytes:
    """A copy can have another file's size and mtime, but not its ctime and inode."""
    status = file.lstat()
    return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns} {status.st_ino}".encode()


def _checksum(file: Path) -> bytes:
    if not file.is_file(follow_symlinks=False):
        return os.fsencode(file.readlink()) if file.is_symlink() else b""
    with file.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").digest()


def _seal_path(folder: Path, files: Path, describe: Callable[[Path], bytes]) -> Path:
    """An empty file beside `folder` whose name is a hash of the names and descriptions of `files`."""
    digest = hashlib.sha256()
    for path in sorted(files.rglob("*")):
        # Importing a model's code adds bytecode.
        if not path.is_dir(follow_symlinks=False) and path.parent.name != "__pycache__":
            digest.update(os.fsencode(path.relative_to(files)) + b"\0" + describe(path) + b"\0")
    return folder.with_name(f".{folder.name}.{digest.hexdigest()[:32]}")


def _seal(folder: Path, staged: Path) -> None:
    # An edit right after the pull must get a later time.
    earlier = time.time() - CLOCK_STEP_SECONDS
    for path in staged.rglob("*"):
        if not path.is_symlink():
            os.utime(path, (earlier, earlier))

    for describe in (_checksum, _stamp):
        _seal_path(folder, staged, describe).touch()


def _is_unchanged(folder: Path) -> bool:
    """Reads the files only if their stamps are new, as after a hard link or a copy of the cache."""
    of_stamps = _seal_path(folder, folder, _stamp)
    if of_stamps.exists():
        return True
    if not _seal_path(folder, folder, _checksum).exists():
        return False

    # The cache may be read-only.
    with suppress(OSError):
        of_stamps.touch()
    return True


def _set_aside(folder: Path) -> None:
    with suppress(FileNotFoundError):
        aside = folder.rename(f"{folder}.changed-{secrets.token_hex(4)}")
        warnings.warn(f"the cached files may have been changed, and are pulled again; the old ones are now in {aside}", stacklevel=2)


async def _download(session: Session, version: Json, part: str, folder: Path) -> None:
    [top] = await _content.describe(session, version["cid"] + part, "itself")
    modes = await _modes.of_version(session, version)
    root = top["cid"]

    if top["type"] == "file":
        mode = top.get("mode") or modes.of(part)
        await _download_files(session, root, [(Path(version["name"] + part).name, root, top["size"])], folder, lambda _: mode)
        return

    def mode_of(name: str) -> int:
        return modes.of(f"{part}/{name}")

    files, others, empty_folders = await _samples.tree(session, root)
    if not (others or top.get("mode") or _samples.has_replaced_names(files, empty_folders)):
        await _download_files(session, root, files, folder, mode_of)
        for name in empty_folders:
            _below(folder, name).mkdir(parents=True, exist_ok=True)
        return

    # Unlike a listing, an archive has links, the modes of `add --preserve-mode`, and the bytes of names that are not UTF-8.
    with tempfile.TemporaryFile(dir=folder.parent) as spool:
        await _samples.spool_archive(session, root, spool)
        await session.io.offload(partial(_extract, spool, folder, mode_of))


def _create(folder: Path, name: str, mode: int) -> IO[bytes]:
    path = _below(folder, name)
    path.parent.mkdir(parents=True, exist_ok=True)
    return _durable.create(path, mode & 0o777)


async def _download_files(session: Session, root: str, files: list[_samples.File], folder: Path, mode_of: ModeOf) -> None:
    def write(name: str, data: bytes) -> None:
        with _create(folder, name, mode_of(name)) as file:
            file.write(data)

    for group in _samples.groups(files):
        if len(group) > 1:
            for (name, _, _), data in zip(group, await _samples.read(session, root, group), strict=True):
                await session.io.offload(partial(write, name, data))
        else:
            name, cid, _ = group[0]
            with _create(folder, name, mode_of(name)) as file:
                async for piece in _content.stream(session, cid, 0, None):
                    await session.io.offload(partial(file.write, piece))


def _extract(spool: IO[bytes], folder: Path, mode_of: ModeOf) -> None:
    links = {}
    with tarfile.open(fileobj=spool, mode="r:") as archive:
        for entry in archive:
            name = entry.name.partition("/")[2]
            if entry.isfile() and (source := archive.extractfile(entry)):
                with _create(folder, name, mode_of(name) if entry.mode == UNRECORDED_MODE else entry.mode) as file:
                    shutil.copyfileobj(source, file)
            elif entry.isdir() and name:
                _below(folder, name).mkdir(parents=True, exist_ok=True)
            elif entry.issym():
                link = _below(folder, name)
                link.parent.mkdir(parents=True, exist_ok=True)
                links[link] = entry.linkname

    # Last, so that nothing is written through one.
    for link, target in links.items():
        link.symlink_to(target)


def _is_filled(folder: Path) -> bool:
    return folder.exists() and any(folder.iterdir())


def _below(folder: Path, name: str) -> Path:
    path = Path(name)
    if path.anchor or ".." in path.parts or not path.parts:
        raise InvalidError(f"{name!r} is no name of a file inside the folder")
    return folder / path
