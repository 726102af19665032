"""One set of cases for both pulls: the SDK's, and the command's, which Rust programs share."""

import json
import os
import random
import subprocess
from dataclasses import dataclass

import pytest

from ipfs_kit_sdk import errors


@dataclass(frozen=True)
class Program:
    data: bytes


@dataclass(frozen=True)
class Link:
    target: str


REFUSALS = (errors.IPFSError, FileExistsError, subprocess.CalledProcessError)
EMPTY_FOLDER = None
LARGE = random.Random(1).randbytes(3 << 20)
NESTED = {"top": b"1", "a/b/deep": b"2", "a/run": Program(b"3")}

TREES = {
    "nested": NESTED,
    "sizes": {"empty": b"", "small": b"x", "large": LARGE, "same": LARGE},
    "names": {name: name.encode() for name in ("ü b", "100%", "a%20b", "q?x=1#y", "-", "a@1", "back\\slash", "new\nline", "x" * 255)},
    "name-that-is-not-utf8": {os.fsdecode(b"caf\xe9"): b"1", "plain": b"2"},
    "hidden": {".env": b"1", ".config/x": b"2"},
    "empty-folders": {"a/b": EMPTY_FOLDER, "file": b"1"},
    "empty-folder-that-is-not-utf8": {os.fsdecode(b"caf\xe9"): EMPTY_FOLDER, "file": b"1"},
    "many": {f"{number % 3}/{number}": str(number).encode() for number in range(300)},
}


def write(folder, tree):
    for name, entry in tree.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        match entry:
            case Program(data):
                path.write_bytes(data)
                path.chmod(0o755)
            case Link(target):
                path.symlink_to(target)
            case bytes():
                path.write_bytes(entry)
            case _:
                path.mkdir()
    return folder


def read(folder):
    tree = {}
    for path in folder.rglob("*"):
        name = str(path.relative_to(folder))
        if path.is_symlink():
            tree[name] = Link(os.readlink(path))
        elif path.is_file():
            tree[name] = Program(path.read_bytes()) if path.stat().st_mode & 0o100 else path.read_bytes()
        elif not any(path.iterdir()):
            tree[name] = EMPTY_FOLDER
    return tree


@pytest.fixture(params=["sdk", "command"])
def pull(request, client, master):
    def command(reference, folder):
        master.execute("dataset", "pull", reference, "-o", folder).check_returncode()

    return client.datasets.pull if request.param == "sdk" else command


@pytest.fixture
def name(tmp_path):
    return f"pulled-{random.Random(str(tmp_path)).getrandbits(64):x}"


@pytest.fixture
def push(master, name, tmp_path):
    return lambda tree: master.cli("dataset", "push", name, write(tmp_path / "source", tree), "--hidden")


@pytest.mark.parametrize("case", TREES)
def test_a_version_comes_back_as_it_was_pushed(pull, push, name, tmp_path, case):
    push(TREES[case])
    pull(name, tmp_path / "out")
    assert read(tmp_path / "out") == TREES[case]


@pytest.mark.parametrize(
    ("part", "expected"),
    [
        ("@1/a", {"b/deep": b"2", "run": Program(b"3")}),
        ("/a/b", {"deep": b"2"}),
        ("@1/a/", {"b/deep": b"2", "run": Program(b"3")}),
        ("@1/a/run", {"run": Program(b"3")}),
    ],
)
def test_a_part_comes_alone(pull, push, name, tmp_path, part, expected):
    push(NESTED)
    (tmp_path / "out").mkdir()
    pull(name + part, tmp_path / "out")
    assert read(tmp_path / "out") == expected


def test_stored_content_keeps_its_links_and_modes(pull, master, name, tmp_path):
    tree = {"bin/run": Program(b"1"), "data": b"2", "bin/data": Link("../data"), "broken": Link("absent")}
    master.cli("dataset", "push", name, master.cli("add", "-rQ", "--preserve-mode", write(tmp_path / "source", tree)))
    pull(name, tmp_path / "out")
    assert read(tmp_path / "out") == tree


def test_a_filled_folder_stays_as_it_is(pull, push, name, tmp_path):
    push(NESTED)
    folder = write(tmp_path / "out", {"top": b"mine"})
    with pytest.raises(REFUSALS):
        pull(name, folder)
    assert read(folder) == {"top": b"mine"}


@pytest.mark.parametrize("absent", ["@2", "@best", "@1/absent", "@1/top/below"])
def test_what_is_absent_leaves_nothing(pull, push, name, tmp_path, absent):
    push(NESTED)
    with pytest.raises(REFUSALS):
        pull(name + absent, tmp_path / "out")
    assert os.listdir(tmp_path) == ["source"]


@pytest.mark.parametrize("entry", ["../outside", ".."])
def test_a_pull_stays_in_its_folder(pull, client, master, name, tmp_path, entry):
    link = {"Name": entry, "Hash": {"/": client.add(b"x")["cid"]}, "Tsize": 9}
    folder = master.cli("dag", "put", "--store-codec", "dag-pb", input=json.dumps({"Data": {"/": {"bytes": "CAE"}}, "Links": [link]}))
    client.datasets.push(name, cid=folder)
    with pytest.raises(REFUSALS):
        pull(name, tmp_path / "out")
    assert os.listdir(tmp_path) == []
