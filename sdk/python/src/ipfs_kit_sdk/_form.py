"""Uploads as multipart forms, produced piece by piece."""

import io
import os
import secrets
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO
from urllib.parse import quote

Content = str | bytes | bytearray | memoryview | os.PathLike[str] | IO[bytes] | Iterable[bytes]

PIECE_BYTES = 1 << 20
MIN_PIECE_BYTES = 64 << 10
FILE = "application/octet-stream"


class Form:
    def __init__(self, content: Content, hidden: bool = False, as_version: bool = False) -> None:
        """A version is always a folder, and has the targets of symbolic links."""
        if isinstance(content, str):
            content = Path(content) if os.path.exists(content) else content.encode()
        self._content, self._hidden, self._as_version = content, hidden, as_version
        self.left_out: set[str] = set()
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

    def _tree(self, path: Path, name: str) -> Iterator[bytes]:
        if path.is_symlink() and not self._as_version:
            yield from self._part(name, "application/symlink", [os.fsencode(os.readlink(path))])
        elif path.is_dir():
            yield from self._part(name, "application/x-directory", [])
            for entry in sorted(os.listdir(path)):
                if self._hidden or not entry.startswith("."):
                    yield from self._tree(path / entry, f"{name}/{entry}")
                else:
                    self.left_out.add(f"{name}/{entry}".partition("/")[2])
        elif path.is_file():
            with path.open("rb") as file:
                yield from self._part(name, FILE, file)
        else:
            raise ValueError(f"{path} is neither a file nor a folder")

    def _part(self, name: str, media_type: str, source: Iterable[bytes]) -> Iterator[bytes]:
        disposition = f'form-data; name="file"; filename="{quote(os.fsencode(name), safe="")}"'
        yield f"--{self._boundary}\r\nContent-Disposition: {disposition}\r\nContent-Type: {media_type}\r\n\r\n".encode()
        # Iterating over a file gives lines, which have no bound.
        read = getattr(source, "read", None)
        for piece in iter(lambda: read(PIECE_BYTES), b"") if read else source:
            if not isinstance(piece, bytes | bytearray):
                raise TypeError(f"content must give bytes, not {type(piece).__name__}; open files with 'rb'")
            yield bytes(piece)
        yield b"\r\n"
