"""The files that the client writes are whole, on disk, and no more readable than they were."""

import os
import re
import shutil
import stat
from pathlib import Path

import fsspec
import pytest
from rig import python

from ipfs_kit_sdk import errors


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture(autouse=True)
def umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source/sub").mkdir(parents=True)
    (tmp_path / "source/sub/a").write_text(str(tmp_path))
    return tmp_path / "source"


def syncs_around_rename(code, out, log):
    """The calls that sync before a program renames something to `out`, and after it, each with its path."""
    tracer = ["strace", "-f", "-y", "--seccomp-bpf", "-e", "trace=/^(fsync|syncfs|rename.*)$", "-o", log]
    python(f"import sys, fsspec, ipfs_kit_sdk\nclient = ipfs_kit_sdk.IPFSClient()\nout = sys.argv[1]\n{code}", out, launcher=tracer)

    before, renamed, after = log.read_text().partition(f', "{out}"')
    assert renamed
    return [re.findall(r"(fsync|syncfs)\(\d+<(.*)>\)", part) for part in (before, after)]


@pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed")
def test_files_are_on_disk_before_they_get_their_name(client, source, tmp_path):
    out, log = tmp_path / "out", tmp_path / "log"
    cid = client.datasets.push("synced", source)["cid"]
    for number in range(40):
        (source / str(number)).touch()
    client.datasets.push("synced", source)

    before, after = syncs_around_rename("client.datasets.pull('synced@1', out)", out / "few", log)
    assert {Path(path).name for _, path in before} == {"a", "sub", "files"} and after[0] == ("fsync", str(out))

    before, after = syncs_around_rename("client.datasets.pull('synced@2', out)", out / "many", log)
    assert [call for call, _ in before] == ["syncfs"] and after[0] == ("fsync", str(out))

    before, _ = syncs_around_rename("client.datasets.pull('synced@1')", Path(os.environ["XDG_CACHE_HOME"], "ipfs_kit", cid), log)
    assert "a" in {Path(path).name for _, path in before}

    before, after = syncs_around_rename(f"client.get_filesystem().get('{cid}/sub/a', out)", out / "one", log)
    assert [Path(path).suffix for _, path in before] == [".partial"] and after == [("fsync", str(out))]


def test_a_failed_get_keeps_the_old_file(client, master, tmp_path):
    cid = client.add(b"a" * (1 << 20) + b"the end of a failed get", pin=False)["cid"]
    master.cli("block", "rm", master.cli("refs", cid).split()[-1])
    (tmp_path / "kept").write_text("old")

    with pytest.raises(errors.NotFoundError):
        fsspec.filesystem("ipfs", timeout=0.3).get(cid, str(tmp_path / "kept"))
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"kept": "old"}


def test_a_private_destination_stays_private(client, source, tmp_path):
    cid = client.datasets.push("into-private", source)["cid"]
    (tmp_path / "folder").mkdir(0o700)
    (tmp_path / "file").touch(0o600)

    client.datasets.pull("into-private", tmp_path / "folder")
    client.get_filesystem().get(f"{cid}/sub/a", str(tmp_path / "file"))
    assert (mode(tmp_path / "folder"), mode(tmp_path / "file")) == (0o700, 0o600)


def test_a_copy_between_cached_versions_is_noticed(client, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for text in ("one", "two"):
        (tmp_path / "weights").write_text(text)
        client.models.push("copied", tmp_path / "weights")
    first, second = (client.models.pull(f"copied@{number}") / "weights" for number in (1, 2))

    # As if both had been cached at the same time.
    os.utime(first, ns=(0, second.stat().st_mtime_ns))
    shutil.copy2(first, second)
    with pytest.warns(UserWarning, match="pulled again"):
        assert (client.models.pull("copied@2") / "weights").read_text() == "two"


@pytest.mark.filterwarnings("error:.*pulled again")
def test_a_copy_of_the_cache_is_used(client, source, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    client.datasets.push("moved-cache", source)
    client.datasets.pull("moved-cache")

    monkeypatch.setenv("XDG_CACHE_HOME", str(shutil.copytree(tmp_path / "cache", tmp_path / "copy")))
    assert (client.datasets.pull("moved-cache") / "sub/a").read_text() == str(tmp_path)


def test_a_private_file_comes_back_private(client, master, tmp_path):
    modes = {"open": 0o644, "run": 0o755, "key": 0o600, "keys/ü 1%": 0o600, "keys/sign": 0o700}
    (tmp_path / "source/keys").mkdir(parents=True)
    for name, bits in modes.items():
        (tmp_path / "source" / name).touch(bits)
    with pytest.warns(UserWarning, match="only their owner may read"):
        pushed = client.datasets.push("keys", tmp_path / "source")

    fsspec.filesystem("dataset").get("keys/", str(tmp_path / "got"), recursive=True)
    master.cli("dataset", "pull", "keys", "-o", tmp_path / "command")
    for folder in (client.datasets.pull("keys", tmp_path / "pulled"), client.datasets.pull("keys"), tmp_path / "got", tmp_path / "command"):
        assert {name: mode(folder / name) for name in modes} == modes

    assert mode(client.datasets.pull("keys@1/keys") / "sign") == 0o700
    assert mode(client.datasets.pull("keys@1/key") / "key") == 0o600
    assert master.kit("dataset", "push", "keys", tmp_path / "source")["id"] == pushed["id"]


def test_stored_content_keeps_its_links(client, source, tmp_path):
    links = {"inside": "sub/a", "outside": str(tmp_path / "absent")}
    for name, target in links.items():
        (source / name).symlink_to(target)
    client.datasets.push("with-links", cid=client.add(source)["cid"])

    for folder in (client.datasets.pull("with-links", tmp_path / "out"), client.datasets.pull("with-links")):
        assert {name: os.readlink(folder / name) for name in links} == links
        assert (folder / "inside").read_text() == str(tmp_path)


def test_stored_content_keeps_its_recorded_modes(client, master, source):
    (source / "key").touch(0o600)
    client.datasets.push("with-modes", cid=master.cli("add", "-rQ", "--preserve-mode", source))

    folder = client.datasets.pull("with-modes")
    assert (mode(folder / "key"), mode(folder / "sub/a")) == (0o600, 0o644)
    assert mode(client.datasets.pull("with-modes@1/key") / "key") == 0o600
