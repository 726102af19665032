import asyncio
import json
import random
import re
import shutil
import subprocess

import pytest
from rig import EXAMPLES, Daemon

from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient, errors


def tree(folder):
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def test_push_here_and_pull_there(client, master, worker, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    folder = tmp_path / "net"
    (folder / "ü b").mkdir(parents=True)
    (tmp_path / "blob").write_bytes(random.Random(1).randbytes(5 << 20))
    (folder / "weights").symlink_to("../blob")
    (folder / "ü b/empty").touch()
    (folder / "ü b/config").write_text("{}")
    data = client.datasets.push("raw", folder / "ü b/config")
    first = client.models.push("acme/net", folder, metrics={"loss": 2e-5}, params={"layers": [1, 2]}, sources="dataset:raw", aliases="best")
    assert (first["metrics"], first["params"], first["sources"][0]["cid"]) == ({"loss": 2e-5}, {"layers": "[1, 2]"}, data["id"])
    assert json.loads(master.cli("model", "push", "acme/net", folder, "--format", "json"))["cid"] == first["cid"]

    models = IPFSClient(worker.url).models
    pulled = models.pull("acme/net@best")
    assert tree(pulled) == tree(folder) and models.pull("acme/net@1") == pulled
    assert models.tag("acme/net@2", "best")["aliases"] == ["best"]
    assert [version["aliases"] for version in models.log("acme/net")["versions"]] == [["best"], []]
    assert "model:acme/net@2" in [version["reference"] for version in models.ls()]

    async def pull():
        async with AsyncIPFSClient(worker.url) as api:
            return await api.datasets.pull("raw", tmp_path / "new/raw")

    assert tree(asyncio.run(pull())) == {"config": b"{}"}
    with pytest.raises(FileExistsError):
        models.pull("acme/net", folder)
    with pytest.raises(FileNotFoundError):
        models.push("typo", str(tmp_path / "absent"))
    with pytest.raises(ValueError, match="finite"):
        models.push("diverged", folder, metrics={"loss": float("nan")})


def test_a_name_remembers_its_copies(client, master, tmp_path):
    def target(version):
        return json.loads(master.cli("cluster", "pin", "status", version["id"], "--format", "json"))["target"]

    (tmp_path / "rows").write_text("1")
    first = client.datasets.push("one-copy", tmp_path, copies=1)
    (tmp_path / "rows").write_text("2")
    second = client.datasets.push("one-copy", tmp_path)
    other = client.datasets.push("default-copies", tmp_path)
    assert [target(version) for version in (first, second, other)] == [1, 1, 2]


def test_diff_and_rm(client, tmp_path):
    (tmp_path / "0.0").write_text("chunk")
    (tmp_path / ".notes").write_text("{}")
    with pytest.warns(UserWarning, match=r"left out hidden files: \.notes;"):
        client.datasets.push("grid", tmp_path, metrics={"rows": 1})
    with pytest.warns(UserWarning, match="no copies yet"):
        client.datasets.push("grid", tmp_path, metrics={"rows": 2}, aliases="whole", hidden=True, wait=False)

    diff = client.datasets.diff("grid@1", "grid@whole")
    assert diff["files"] == [{"path": ".notes", "from_size": None, "to_size": 2, "from_mode": None, "to_mode": None}]
    assert diff["metrics"] == [{"name": "rows", "from": 1, "to": 2}]

    with pytest.raises(errors.ConflictError, match="has the alias"):
        client.datasets.rm("grid@2")
    assert [version["version"] for version in client.datasets.rm("grid", all=True, force=True)] == [2, 1]
    with pytest.raises(errors.NotFoundError):
        client.datasets.get("grid")

    assert {version["version"] for version in client.datasets.removed() if version["name"] == "grid"} == {1, 2}
    assert {version["version"] for version in client.datasets.restore("grid")} == {1, 2}
    assert client.datasets.get("grid@whole")["version"] == 2


def test_the_training_example():
    log = subprocess.check_output([EXAMPLES / "training/run.sh"], text=True, timeout=180)
    assert "dataset:points@1" in log and "samples=3000" in log and "(candidate)" in log
    assert float(re.search(r"accuracy=(\S+)", log)[1]) > 0.9


def test_a_folder_follows_its_dataset_as_on_the_command_line(client, master, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", master.env["XDG_CACHE_HOME"])
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    (ours / "bin").mkdir(parents=True)
    (ours / "bin/rün 100%").write_text("1")
    (ours / "bin/rün 100%").chmod(0o755)
    (ours / "bin/gone").write_text("1")
    first = client.datasets.push("shared", ours, chunker="buzhash")
    assert json.loads(master.cli("dataset", "push", "shared", ours, "--format", "json"))["id"] == first["id"]

    client.datasets.pull("shared", theirs)
    assert [(theirs / name).stat().st_mode & 0o100 for name in ("bin/rün 100%", "bin/gone")] == [0o100, 0]
    (theirs / "bin/gone").unlink()
    (theirs / "rows").write_bytes(random.Random(1).randbytes(1 << 20))
    second = client.datasets.push("shared", theirs)
    assert second["cid"] == master.cli("add", "-rQn", "--chunker", "buzhash", theirs)

    (ours / "mine").write_text("1")
    with pytest.raises(errors.ConflictError, match="would undo"):
        client.datasets.push("shared", ours)
    master.cli("dataset", "pull", "shared", "--update", "-o", ours)
    assert client.datasets.push("shared", ours)["version"] == 3

    # The command line has never seen this folder.
    master.cli("dataset", "pull", "shared@1", "--update", "-o", theirs)
    assert set(tree(theirs)) == {"bin/rün 100%", "bin/gone"}
    assert client.datasets.push("shared", theirs, force=True)["cid"] == first["cid"]

    part = client.datasets.pull("shared@3/bin", tmp_path / "part")
    assert (part / "rün 100%").stat().st_mode & 0o100
    with pytest.raises(errors.ConflictError, match="has only /bin"):
        client.datasets.push("shared", part)

    with pytest.raises(errors.ConflictError, match="would undo"):
        client.datasets.push("shared", client.datasets.pull("shared@2"))
    with pytest.raises(errors.ConflictError, match="hidden or ignored: bin/gone"):
        client.datasets.push("shared", theirs, ignore="gone")


def test_an_unrecorded_folder_drops_no_files(client, tmp_path):
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    theirs.mkdir()
    (theirs / "shared").write_text("1")
    client.datasets.push("colleagues", theirs)
    client.datasets.pull("colleagues", ours)
    (theirs / "theirs").write_text("2")
    client.datasets.push("colleagues", theirs)

    moved = ours.rename(tmp_path / "moved")
    (moved / "ours").write_text("3")
    # The record at this path is of the latest version, but of another folder.
    theirs.rename(tmp_path / "away")
    shutil.copytree(moved, theirs)
    for unknown in (moved, theirs):
        with pytest.raises(errors.ConflictError, match="lacks its files theirs"):
            client.datasets.push("colleagues", unknown)

    (theirs / "theirs").write_text("2")
    with pytest.warns(UserWarning, match="was not checked"):
        assert client.datasets.push("colleagues", theirs)["version"] == 3
    assert client.datasets.push("colleagues", moved, force=True)["version"] == 4


def test_an_alias_that_cannot_be_confirmed_is_refused(tmp_path, monkeypatch):
    # Each round waits 5 s for the leader.
    monkeypatch.setattr("ipfs_kit_sdk._session.PAUSES", (0,))
    with Daemon(tmp_path / "master") as master:
        master.cli("cluster", "init")
        with master.invite(tmp_path / "worker") as worker:
            client = IPFSClient(worker.url)
            for text in "12":
                (tmp_path / "w").write_text(text)
                client.models.push("net", tmp_path / "w", aliases="production")
            master.kill()

            for read in (lambda: client.models.pull("net@production"), lambda: client.get("model:net/w")):
                with pytest.raises(errors.OfflineError):
                    read()
            with pytest.warns(UserWarning):
                assert (client.models.pull("net@1") / "w").read_text() == "1"


def test_a_push_drops_no_file_among_many_ignored_ones(client, tmp_path):
    (tmp_path / "z").mkdir()
    for name in ("gone", "z/kept.log"):
        (tmp_path / name).write_text("1")
    client.datasets.push("many-ignored", tmp_path)

    (tmp_path / "gone").unlink()
    (tmp_path / "new").mkdir()
    for number in range(1001):
        (tmp_path / f"new/{number}.log").touch()
    with pytest.raises(errors.ConflictError, match="z/kept.log"):
        client.datasets.push("many-ignored", tmp_path, ignore="*.log")
    assert client.datasets.push("many-ignored", tmp_path, ignore="new/*.log")["version"] == 2


@pytest.mark.parametrize(
    "rules",
    [
        "*.tmp\n!keep.tmp",
        "/build/",
        "build/",
        "src/*",
        "**/deep/*.py",
        "src/**",
        "src/**/b.py",
        "?.[tp]??\n# a.py",
        "*.{py,tmp}",
        "*\n!*/\n!a*",
    ],
)
def test_ignore_rules_match_those_of_the_command_line(client, master, tmp_path, rules):
    for name in ["a.py", "x.tmp", "build/o", "src/keep.tmp", "src/build", "src/b.py", "src/deep/b.py"]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    everything = client.datasets.push("ignoring", tmp_path)["cid"]

    pushed = client.datasets.push("ignoring", tmp_path, ignore=rules.split("\n"), force=True)["cid"]
    assert pushed != everything
    options = [f"--ignore={rule}" for rule in rules.split("\n")]
    assert json.loads(master.cli("dataset", "push", "ignoring", tmp_path, *options, "--format", "json"))["cid"] == pushed
