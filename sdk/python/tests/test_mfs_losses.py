"""A failed write or a removal on `mfs://` takes no data that the caller meant to keep."""

import errno
import gc
from collections.abc import Callable
from pathlib import Path
from typing import Any

import fsspec
import pandas as pd
import pytest

from ipfs_kit_sdk import errors
from ipfs_kit_sdk.fs import MFSFileSystem

Open = Callable[..., Any]
COMPRESSIONS = [None, "gzip", "bz2", "xz", "zstd", "zip"]


@pytest.fixture(params=["method", "url"])
def open_file(request: pytest.FixtureRequest, mfs: MFSFileSystem) -> Open:
    return mfs.open if request.param == "method" else fsspec.open


@pytest.fixture
def url(mfs: MFSFileSystem, tmp_path: Path) -> str:
    """A file with the content `old`."""
    mfs.pipe(tmp_path.name, b"old")
    return f"mfs://{tmp_path.name}"


@pytest.mark.parametrize("compression", COMPRESSIONS)
@pytest.mark.parametrize(("mode", "data"), [("wt", "new"), ("wb", b"new")])
def test_only_a_block_that_ends_well_replaces_the_file(
    mfs: MFSFileSystem, open_file: Open, url: str, mode: str, data: str | bytes, compression: str | None
) -> None:
    with pytest.raises(InterruptedError), open_file(url, mode, compression=compression) as file:
        file.write(data)
        raise InterruptedError
    del file
    gc.collect()
    assert mfs.cat(url) == b"old"

    with open_file(url, mode, compression=compression) as file:
        file.write(data)
    with mfs.open(url, compression=compression) as stored:
        assert stored.read() == b"new"


@pytest.mark.parametrize("compression", COMPRESSIONS)
def test_a_file_that_cannot_be_stored_is_an_error(open_file: Open, url: str, compression: str | None) -> None:
    with pytest.raises((OSError, errors.IPFSError)), open_file(f"{url}/below-a-file", "wb", compression=compression) as file:
        file.write(b"new")


def test_a_failed_export_of_pandas_keeps_the_old_file(mfs: MFSFileSystem, url: str) -> None:
    with pytest.raises(UnicodeEncodeError):
        pd.DataFrame({"name": ["plain", "größer"]}).to_csv(url, encoding="ascii")
    assert mfs.cat(url) == b"old"


def test_a_handler_of_an_exception_stores_its_files(mfs: MFSFileSystem, open_file: Open, url: str) -> None:
    log = mfs.open(f"{url}.log", "w")
    try:
        raise InterruptedError
    except InterruptedError:
        log.write("interrupted")
        log.close()
        with open_file(url, "w") as checkpoint:
            checkpoint.write("saved")
    assert (mfs.cat(f"{url}.log"), mfs.cat(url)) == (b"interrupted", b"saved")


def test_the_exit_of_a_failed_block_stores_the_files_that_it_opens(mfs: MFSFileSystem, open_file: Open, url: str) -> None:
    class Reporter:
        def __enter__(self) -> None: ...

        def __exit__(self, *_: object) -> None:
            with open_file(url, "w") as report:
                report.write("failed")

    with pytest.raises(InterruptedError), Reporter():
        raise InterruptedError
    assert mfs.cat(url) == b"failed"


def test_the_daemon_refuses_rmdir_of_a_folder_with_a_file(mfs: MFSFileSystem) -> None:
    mfs.mkdir("/contended")
    mfs.pipe("/contended/late", b"kept")
    with pytest.raises(OSError) as refusal:
        mfs.rmdir("/contended")
    assert (refusal.value.errno, mfs.cat("/contended/late")) == (errno.ENOTEMPTY, b"kept")

    mfs.rm_file("/contended/late")
    mfs.rmdir("/contended")
    assert not mfs.exists("/contended")
