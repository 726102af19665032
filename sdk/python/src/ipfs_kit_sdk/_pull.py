"""Writes the files of a version into a local folder, or into the user's cache."""

import hashlib
import os
import secrets
import shutil
import tarfile
import tempfile
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO

from . import _content, _modes, _samples
from ._session import Json, Session
from .errors import InvalidError

# The coarsest step of a file system's modification times.
CLOCK_STEP_SECONDS = 2


async def into_folder(session: Session, version: Json, part: str, folder: Path) -> Path:
    if _is_filled(folder):
        raise FileExistsError(f"{folder} is not empty, and versions must not mix")

    with _staging(folder) as staged:
        await _download(session, version, part, staged)
        staged.rename(folder)
    return folder


async def into_cache(session: Session, version: Json, part: str) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache", "ipfs_kit").expanduser().resolve()
    # Versions with the same files may differ in their run bits.
    name = version["id"] if version.get("has_executables") else version["cid"]
    if part:
        name += "-" + hashlib.sha256(part.encode()).hexdigest()[:16]
    folder = _below(cache, name)
    if _is_filled(folder):
        if await session.io.offload(lambda: _seal_path(folder, folder).exists()):
            return folder
        _set_aside(folder)

    with _staging(folder) as staged:
        await _download(session, version, part, staged)
        await session.io.offload(partial(_seal, folder, staged))
        try:
            staged.rename(folder)
        except OSError:
            # Another process may have filled the cache meanwhile.
            if not _is_filled(folder):
                raise
    return folder


@contextmanager
def _staging(folder: Path) -> Iterator[Path]:
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=folder.parent) as scratch:
        staged = Path(scratch, "files")
        staged.mkdir()
        yield staged


def _seal_path(folder: Path, files: Path) -> Path:
    """An empty file beside `folder` whose name is a hash of the names, sizes and times of `files`."""
    digest = hashlib.sha256()
    for path in sorted(files.rglob("*")):
        # Importing a model's code adds bytecode.
        if not path.is_dir() and path.parent.name != "__pycache__":
            status = path.lstat()
            digest.update(os.fsencode(f"{path.relative_to(files)}\0{status.st_size} {int(status.st_mtime)}\0"))
    return folder.with_name(f".{folder.name}.{digest.hexdigest()[:32]}")


def _seal(folder: Path, staged: Path) -> None:
    # An edit right after the pull must get a later time.
    earlier = time.time() - CLOCK_STEP_SECONDS
    for path in staged.rglob("*"):
        os.utime(path, (earlier, earlier))
    _seal_path(folder, staged).touch()


def _set_aside(folder: Path) -> None:
    with suppress(FileNotFoundError):
        aside = folder.rename(f"{folder}.changed-{secrets.token_hex(4)}")
        warnings.warn(f"the cached files may have been changed, and are pulled again; the old ones are now in {aside}", stacklevel=2)


async def _download(session: Session, version: Json, part: str, folder: Path) -> None:
    stat = await _content.stat(session, version["cid"] + part)
    await _download_files(session, stat, Path(version["name"] + part).name, folder)

    above = part.rpartition("/")[0] if stat["type"] == "file" else part
    await session.io.offload(partial(_modes.set_run_bits, folder, await _modes.listed_in(session, version), above))


async def _download_files(session: Session, stat: Json, name_of_file: str, folder: Path) -> None:
    root = stat["cid"]
    files = [(name_of_file, root, stat["size"])] if stat["type"] == "file" else await _samples.listing(session, root)
    if _samples.has_replaced_names(files):
        await _download_archive(session, root, folder)
        return

    for group in _samples.groups(files):
        paths = [_below(folder, name) for name, _, _ in group]
        for parent in {path.parent for path in paths}:
            parent.mkdir(parents=True, exist_ok=True)

        if len(group) > 1:
            for path, data in zip(paths, await _samples.read(session, root, group), strict=True):
                await session.io.offload(partial(_create, path, data))
        else:
            with paths[0].open("xb") as file:
                async for piece in _content.stream(session, group[0][1], 0, None):
                    await session.io.offload(partial(file.write, piece))


def _create(path: Path, data: bytes) -> None:
    # Fails if the file system takes two names for one, as it may when they differ in case.
    with path.open("xb") as file:
        file.write(data)


async def _download_archive(session: Session, root: str, folder: Path) -> None:
    """Unlike a listing in JSON, an archive has the bytes of names that are not UTF-8."""
    with tempfile.TemporaryFile(dir=folder.parent) as spool:
        await _samples.spool_archive(session, root, spool)
        await session.io.offload(partial(_extract_files, spool, folder))


def _extract_files(spool: IO[bytes], folder: Path) -> None:
    with tarfile.open(fileobj=spool, mode="r:") as archive:
        for entry in archive:
            if entry.isfile() and (source := archive.extractfile(entry)):
                path = _below(folder, entry.name.partition("/")[2])
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.open("xb") as file:
                    shutil.copyfileobj(source, file)


def _is_filled(folder: Path) -> bool:
    return folder.exists() and any(folder.iterdir())


def _below(folder: Path, name: str) -> Path:
    path = Path(name)
    if path.anchor or ".." in path.parts or not path.parts:
        raise InvalidError(f"{name!r} is no name of a file inside the folder")
    return folder / path
