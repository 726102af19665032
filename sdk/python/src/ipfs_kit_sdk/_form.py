"""Uploads as multipart forms, produced piece by piece."""

import io
import os
import re
import secrets
import warnings
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import IO, cast
from urllib.parse import quote

from ._checked import read_pieces
from ._ignore import IGNORE_FILE

Content = str | bytes | bytearray | memoryview | os.PathLike[str] | IO[bytes] | Iterable[bytes]

MIN_PIECE_BYTES = 64 << 10
FILE = "application/octet-stream"
# Hidden files without which a format is unreadable: the metadata of Zarr 2.
FORMAT_FILES = frozenset({".zarray", ".zattrs", ".zgroup", ".zmetadata"})
# The most paths that a warning names.
MAX_NAMED = 5
_LIKE_A_PATH = re.compile(r"(\.{0,2}|~)/[\w. /-]{1,255}|[\w./-]{1,255}\.[A-Za-z]\w{0,11}|[\w.-]{1,255}/[\w./-]{0,255}")


def name_some(paths: Collection[str]) -> str:
    rest = f" and {len(paths) - MAX_NAMED} more" if len(paths) > MAX_NAMED else ""
    return ", ".join(sorted(paths)[:MAX_NAMED]) + rest


def hidden_files_warning(paths: Collection[str]) -> str:
    return f"left out hidden files: {name_some(paths)}; pass hidden=True to include them"


def _path_or_text(text: str) -> Path | bytes:
    if os.path.exists(text):
        return Path(text)

    if _LIKE_A_PATH.fullmatch(text):
        warnings.warn(f"there is no file {text!r}, so that name is stored as text; pass a Path or bytes to be explicit", stacklevel=2)
    return text.encode()


class Form:
    def __init__(
        self,
        content: Content,
        hidden: bool = False,
        *,
        as_data: bool = False,
        as_folder: bool = False,
        is_ignored: Callable[[str, Path], bool] | None = None,
    ) -> None:
        """`as_data` follows symbolic links and keeps `FORMAT_FILES`; `as_folder` puts a single file into a folder.

        `is_ignored` gets each path below the folder, and its place on disk. With it, the folder's ignore file is kept.
        """
        if isinstance(content, str):
            content = _path_or_text(content)

        self._content = content
        self._hidden = hidden
        self._as_data = as_data
        self._as_folder = as_folder
        self._is_ignored = is_ignored
        self._kept_names = {*(FORMAT_FILES if as_data else ()), *([IGNORE_FILE] if is_ignored else ())}
        self.left_out: set[str] = set()
        self.ignored: set[str] = set()
        self.modes: dict[str, int] = {}
        self._boundary = secrets.token_hex(16)
        self.media_type = f"multipart/form-data; boundary={self._boundary}"
        self.repeatable = isinstance(content, bytes | bytearray | memoryview | os.PathLike)

    def __iter__(self) -> Iterator[bytes]:
        # Each piece is a write to the socket, and a small file has three.
        gathered = bytearray()
        for piece in self._pieces():
            gathered += piece
            if len(gathered) >= MIN_PIECE_BYTES:
                yield bytes(gathered)
                gathered.clear()
        yield bytes(gathered)

    def _pieces(self) -> Iterator[bytes]:
        content = self._content
        if self._as_folder and isinstance(content, Path) and content.is_file():
            yield from self._part("content", "application/x-directory", [])
            yield from self._tree(content, f"content/{content.name}")
        elif isinstance(content, os.PathLike):
            yield from self._tree(Path(content).resolve(strict=True), "content")
        elif isinstance(content, bytes | bytearray | memoryview):
            yield from self._part("content", FILE, io.BytesIO(content))
        else:
            yield from self._part("content", FILE, content)
        yield f"--{self._boundary}--\r\n".encode()

    def _tree(self, path: Path, name: str, above: tuple[Path, ...] = ()) -> Iterator[bytes]:
        if path.is_symlink() and not self._as_data:
            yield from self._part(name, "application/symlink", [os.fsencode(os.readlink(path))])
        elif path.is_dir():
            target = path.resolve()
            if any(folder.is_relative_to(target) for folder in above):
                raise ValueError(f"{path} is a symbolic link to a folder that contains it")

            yield from self._part(name, "application/x-directory", [])
            for entry in sorted(os.listdir(path)):
                below_root = f"{name}/{entry}".partition("/")[2]
                if self._is_ignored and self._is_ignored(below_root, path / entry):
                    self.ignored.add(below_root)
                elif self._hidden or not entry.startswith(".") or entry in self._kept_names:
                    yield from self._tree(path / entry, f"{name}/{entry}", (*above, target))
                else:
                    self.left_out.add(below_root)
        elif path.is_file():
            with path.open("rb") as file:
                if self._is_ignored:
                    self.modes[name.partition("/")[2]] = os.fstat(file.fileno()).st_mode
                yield from self._part(name, FILE, file)
        elif path.is_symlink() and not path.exists():
            raise ValueError(f"{path} is a symbolic link to {os.readlink(path)}, which does not exist")
        else:
            # The tests above are also false for a path that this user may not inspect, and `stat` raises that error.
            path.stat()
            raise ValueError(f"{path} is neither a file nor a folder")

    def _part(self, name: str, media_type: str, source: Iterable[bytes]) -> Iterator[bytes]:
        disposition = f'form-data; name="file"; filename="{quote(os.fsencode(name), safe="")}"'
        yield f"--{self._boundary}\r\nContent-Disposition: {disposition}\r\nContent-Type: {media_type}\r\n\r\n".encode()
        # Iterating over a file gives lines, which have no bound.
        for piece in read_pieces(cast(IO[bytes], source)) if hasattr(source, "read") else source:
            if not isinstance(piece, bytes | bytearray):
                raise TypeError(f"content must give bytes, not {type(piece).__name__}; open files with 'rb'")
            yield bytes(piece)
        yield b"\r\n"
