"""Uploads of files that are written meanwhile."""

import gzip
import mmap
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ipfs_kit_sdk import IPFSClient, _checked, _io, errors

FILE_BYTES = 3 << 20


@pytest.fixture(params=["write", "map"])
def weights(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A file whose first and last byte change whenever a piece of an upload was sent."""
    path = tmp_path / "weights"
    path.write_bytes(bytes(FILE_BYTES))

    def upload(_: object, pieces: Iterator[bytes]) -> Iterator[bytes]:
        for piece in pieces:
            yield piece
            for offset in (0, FILE_BYTES - 1):
                if request.param == "map":
                    mapped[offset] += 1
                else:
                    os.pwrite(file.fileno(), bytes([mapped[offset] + 1]), offset)

    monkeypatch.setattr(_io.BlockingIO, "upload", upload)
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0] = mapped[-1] = 1
        yield path


def test_a_file_that_is_being_written_is_refused(client: IPFSClient, mfs: Any, weights: Path) -> None:
    pins = client.list_pins()

    with weights.open("rb") as opened:
        for upload in [
            lambda: client.models.push("torn", weights.parent),
            lambda: client.add(weights),
            lambda: client.add(opened),
            lambda: client.run_job("hash", weights.parent),
            lambda: mfs.put_file(str(weights), "/torn"),
        ]:
            with pytest.raises(errors.ConflictError, match="weights: the file has changed during the upload"):
                upload()

    assert "torn" not in [version["name"] for version in client.models.ls()]
    assert client.list_pins() == pins
    assert not mfs.exists("/torn")


def test_other_file_objects_are_not_taken_for_changed(client: IPFSClient, tmp_path: Path) -> None:
    data = os.urandom(FILE_BYTES)
    (tmp_path / "packed").write_bytes(gzip.compress(data, 0))

    with gzip.open(tmp_path / "packed") as packed, tempfile.NamedTemporaryFile() as written:
        written.write(b"head" + data)
        written.seek(0)
        written.write(b"HEAD")
        assert client.add(packed, pin=False) == client.add(written, pin=False) == client.add(data, pin=False)


def test_a_file_that_was_written_long_ago_is_uploaded(client: IPFSClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_checked, "DIRTY_SECONDS", -1)
    data = os.urandom(FILE_BYTES)
    (tmp_path / "old").write_bytes(data)

    assert client.get(client.add(tmp_path / "old")["cid"]) == data
