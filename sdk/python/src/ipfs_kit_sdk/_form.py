"""Uploads as multipart forms, produced piece by piece."""

import io
import os
import secrets
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO, cast
from urllib.parse import quote

from ._checked import read_pieces
from ._ignore import IGNORE_FILE, IgnoreRules

Content = str | bytes | bytearray | memoryview | os.PathLike[str] | IO[bytes] | Iterable[bytes]

MIN_PIECE_BYTES = 64 << 10
FILE = "application/octet-stream"
# Hidden files without which a format is unreadable: the metadata of Zarr 2.
FORMAT_FILES = frozenset({".zarray", ".zattrs", ".zgroup", ".zmetadata"})
# The most paths that a warning names.
MAX_NAMED = 5


def name_some(paths: Collection[str]) -> str:
    rest = f" and {len(paths) - MAX_NAMED} more" if len(paths) > MAX_NAMED else ""
    return ", ".join(sorted(paths)[:MAX_NAMED]) + rest


def hidden_files_warning(paths: Collection[str]) -> str:
    return f"left out hidden files: {name_some(paths)}; pass hidden=True to include them"


def ignored_files_warning(paths: Collection[str]) -> str:
    return f"left out by ignore rules: {name_some(paths)}"


def links_warning(paths: Collection[str]) -> str:
    return f"stored links, but not the data that they lead to: {name_some(paths)}; datasets.push stores that data"


def _leads_outside(link: str, target: str) -> bool:
    """Whether the target of a link, whose path is relative to a folder, names a path outside that folder."""
    destination = Path(os.path.normpath(Path(link).parent / target))
    return destination.is_absolute() or ".." in destination.parts


def _existing_path(text: str) -> Path:
    if not os.path.lexists(text):
        raise FileNotFoundError(f"there is no file or folder {text!r:.200}; to store the text itself, pass text.encode()")
    return Path(text)


class Form:
    def __init__(
        self,
        content: Content,
        hidden: bool = False,
        *,
        as_data: bool = False,
        as_version: bool = False,
        ignore: Sequence[str] = (),
    ) -> None:
        """A folder is sent without the paths that its ignore files or the rules of `ignore` name.

        `as_data` follows symbolic links and keeps `FORMAT_FILES`. `as_version` puts a single file into a folder,
        keeps the ignore files, and collects `modes`.
        """
        if isinstance(content, str):
            content = _existing_path(content)

        self._content = content
        self._hidden = hidden
        self._as_data = as_data
        self._as_version = as_version
        self._rules = IgnoreRules(Path(content), ignore) if isinstance(content, os.PathLike) else None
        self._kept_names = {*(FORMAT_FILES if as_data else ()), *([IGNORE_FILE] if as_version else ())}
        self.left_out: set[str] = set()
        self.ignored: set[str] = set()
        self._outside_links: set[str] = set()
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

    def warnings(self) -> list[str]:
        """After the upload: the texts that name the files that were left out."""
        omissions = [(hidden_files_warning, self.left_out), (ignored_files_warning, self.ignored), (links_warning, self._outside_links)]
        return [warning(paths) for warning, paths in omissions if paths]

    def _pieces(self) -> Iterator[bytes]:
        content = self._content
        if self._as_version and isinstance(content, Path) and content.is_file():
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
            link, link_target = name.partition("/")[2], os.readlink(path)
            if _leads_outside(link, link_target):
                self._outside_links.add(link)
            yield from self._part(name, "application/symlink", [os.fsencode(link_target)])
        elif path.is_dir():
            target = path.resolve()
            if any(folder.is_relative_to(target) for folder in above):
                raise ValueError(f"{path} is a symbolic link to a folder that contains it")

            yield from self._part(name, "application/x-directory", [])
            for entry in sorted(os.listdir(path)):
                below_root = f"{name}/{entry}".partition("/")[2]
                if self._is_ignored(below_root, path / entry):
                    self.ignored.add(below_root)
                elif self._hidden or not entry.startswith(".") or entry in self._kept_names:
                    yield from self._tree(path / entry, f"{name}/{entry}", (*above, target))
                elif entry != IGNORE_FILE:
                    self.left_out.add(below_root)
        elif path.is_file():
            with path.open("rb") as file:
                if self._as_version:
                    self.modes[name.partition("/")[2]] = os.fstat(file.fileno()).st_mode
                yield from self._part(name, FILE, file)
        elif path.is_symlink() and not path.exists():
            raise ValueError(f"{path} is a symbolic link to {os.readlink(path)}, which does not exist")
        else:
            # The tests above are also false for a path that this user may not inspect, and `stat` raises that error.
            path.stat()
            raise ValueError(f"{path} is neither a file nor a folder")

    def _is_ignored(self, below_root: str, path: Path) -> bool:
        is_folder = path.is_dir(follow_symlinks=self._as_data)
        return self._rules is not None and self._rules.leaves_out(below_root, is_folder)

    def _part(self, name: str, media_type: str, source: Iterable[bytes]) -> Iterator[bytes]:
        disposition = f'form-data; name="file"; filename="{quote(os.fsencode(name), safe="")}"'
        yield f"--{self._boundary}\r\nContent-Disposition: {disposition}\r\nContent-Type: {media_type}\r\n\r\n".encode()
        # Iterating over a file gives lines, which have no bound.
        for piece in read_pieces(cast(IO[bytes], source)) if hasattr(source, "read") else source:
            if not isinstance(piece, bytes | bytearray):
                raise TypeError(f"content must give bytes, not {type(piece).__name__}; open files with 'rb'")
            yield bytes(piece)
        yield b"\r\n"
