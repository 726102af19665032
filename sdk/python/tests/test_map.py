"""Python functions and local programs as jobs."""

import asyncio
import json
import os
import secrets
import signal
import sys
import threading
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from rig import ROOT, THIS_PYTHON, Daemon, eventually, python

from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient, errors
from ipfs_kit_sdk.compat import IPFSKit

TEXTS = {"a.txt": "one", "deep/ü b.txt": "two", "deep/.zarray": "three"}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    settings = {"IPFS_KIT_TASKS_PROGRAM_AUTHORS": "self", "IPFS_KIT_API_AUTH": "required", **THIS_PYTHON}
    with Daemon(tmp_path_factory.mktemp("map"), **settings) as daemon:
        daemon.cli("cluster", "init")
        eventually(lambda: json.loads(daemon.cli("cluster", "status", "--format", "json"))["feature_level"] >= 6)
        yield daemon


@pytest.fixture(scope="module")
def kit(node: Daemon) -> IPFSKit:
    return IPFSKit(node.url, token=node.cli("auth", "create", "tests", "--scope", "read,write,tasks,admin"))


@pytest.fixture(scope="module")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    with Daemon(tmp_path_factory.mktemp("lone"), **THIS_PYTHON) as daemon:
        yield daemon


@pytest.fixture
def texts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "in/deep").mkdir(parents=True)
    for name, text in TEXTS.items():
        (tmp_path / "in" / name).write_text(text)
    return tmp_path / "in"


def results(kit: IPFSKit, job: dict[str, Any]) -> dict[str, str]:
    return {name: data.decode() for name, data in kit.read_folder(job["cid"])}


def shout(path: Path) -> str:
    return path.read_text().upper()


def test_map_equals_a_local_loop(kit: IPFSKit, texts: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (texts / "link").symlink_to("a.txt")
    (texts / ".env").touch()
    with pytest.warns(UserWarning, match=r"hidden files: \.env"):
        job = kit.map(shout, over=texts, reuse=True)

    assert results(kit, job) == {name: shout(texts / name) for name in [*TEXTS, "link"]}
    assert "shout: 100%" in capsys.readouterr().err

    (texts / ".env").unlink()
    assert kit.map(shout, texts, reuse=True)["reused"] == 4


def test_a_model_is_loaded_once_for_many_files(kit: IPFSKit, texts: Path) -> None:
    count = 8 * os.cpu_count()
    for number in range(count):
        (texts / f"{number}.n").write_text(str(number))

    def load(model: Path) -> tuple[str, str]:
        return model.read_text(), secrets.token_hex()

    job = kit.map(lambda path, state: state, texts, setup=load, inputs={"model": texts / "a.txt"}, glob="*.n", suffix=".json")
    states = {name: json.loads(text) for name, text in results(kit, job).items()}
    assert {name: model for name, (model, _) in states.items()} == {f"{number}.n.json": "one" for number in range(count)}
    assert len({load_id for _, load_id in states.values()}) == job["tasks"] <= count / 4


def test_libraries_travel_with_the_function(kit: IPFSKit, texts: Path, tmp_path: Path) -> None:
    wheel = tmp_path / "mirror-1-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("mirror.py", "def flip(data): return data[::-1]")
        archive.writestr("mirror-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: mirror\nVersion: 1\n")
        archive.writestr("mirror-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr("mirror-1.dist-info/RECORD", "")

    def flip(path: Path) -> bytes:
        import mirror

        return mirror.flip(path.read_bytes())

    with pytest.raises(errors.TaskError, match="No module named 'mirror'.*requirements="):
        kit.map(flip, texts, glob="a.txt")
    assert results(kit, kit.map(flip, texts, glob="a.txt", requirements=[str(wheel)])) == {"a.txt": "eno"}

    # Only the project's own settings lead to this wheel.
    project = tmp_path / "pyproject.toml"
    project.write_text('[project]\nname = "p"\nversion = "1"\ndependencies = ["mirror"]\n[tool.uv]\nno-index = true\nfind-links = ["."]\n')
    assert results(kit, kit.map(flip, texts, glob="a.txt", requirements=project)) == {"a.txt": "eno"}


def test_a_failure_has_the_remote_traceback_and_the_other_results(kit: IPFSKit, texts: Path) -> None:
    def parse(path: Path) -> int:
        print("noise\n" * 30_000)
        return {"one": 1, "three": 3}[path.read_text()]

    with pytest.raises(errors.TaskError, match="deep/ü b.txt: KeyError: 'two'") as failure:
        kit.map(parse, texts)
    assert 'File "<test_map.py>"' in str(failure.value)
    assert 'in parse\n    return {"one": 1, "three": 3}[path.read_text()]\n' in str(failure.value)
    assert results(kit, failure.value.reply) == {"a.txt": "1", "deep/.zarray": "3"}


def test_a_result_that_would_lose_a_value_fails_its_task(kit: IPFSKit, texts: Path) -> None:
    with pytest.raises(errors.TaskError, match="a.txt: TypeError: the result has the key '1' twice"):
        kit.map(lambda path: {1: "number", "1": "text"}, texts, glob="a.txt")


def test_a_failure_on_this_node_alone_has_its_traceback(lone: Daemon, node: Daemon, kit: IPFSKit, texts: Path) -> None:
    def parse(path: Path) -> int:
        print("noise\n" * 30_000)
        return int(path.read_text())

    for daemon, client, parallel in [(lone, IPFSClient(repo=lone.repo), None), (node, kit, 0)]:
        with pytest.raises(errors.TaskError, match="a.txt: ValueError") as failure:
            client.map(parse, texts, glob="a.txt", parallel=parallel)

        assert "in parse\n    return int(path.read_text())\n" in str(failure.value)
        assert "Traceback" in daemon.cli("task", "logs", failure.value.reply["failed"][0]["id"])


def test_a_process_that_ends_early_fails_its_task(lone: Daemon, texts: Path) -> None:
    endings = {
        "before every file was processed": lambda: os._exit(0),
        "exit status 3": lambda: os._exit(3),
        "killed by signal 11": lambda: signal.raise_signal(signal.SIGSEGV),
        "killed by signal 9": lambda: signal.raise_signal(signal.SIGKILL),
    }
    for reason, end in endings.items():
        with pytest.raises(errors.TaskError, match=reason):
            IPFSClient(repo=lone.repo).map(lambda path, end=end: "ok" if path.name == "a.txt" else end(), texts, chunk=3)


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_pool_runs_the_functions_of_the_script(lone: Daemon, texts: Path, method: str) -> None:
    code = """
import dataclasses, multiprocessing, sys, ipfs_kit_sdk
repo, folder, method = sys.argv[1:]

@dataclasses.dataclass
class Square:
    area: int

# The worker's program has a function of this name too.
def _store(side):
    return Square(side * side)

def areas(path):
    with multiprocessing.get_context(method).Pool(2) as pool:
        return [square.area for square in pool.map(_store, [2, 3])]

client = ipfs_kit_sdk.IPFSClient(repo=repo)
print(dict(client.read_folder(client.map(areas, folder, glob="a.txt", progress=False)["cid"])))"""
    assert python(code, lone.repo, texts, method) == "{'a.txt': b'[4, 9]'}"


def test_duckdb_runs_in_the_sandbox(kit: IPFSKit, texts: Path) -> None:
    def query(path: Path) -> list[tuple[int]]:
        import duckdb

        return duckdb.sql("select 1").fetchall()

    assert results(kit, kit.map(query, texts, glob="a.txt", requirements=["duckdb"])) == {"a.txt": "[[1]]"}


def test_the_guide_tokenizes_as_printed(kit: IPFSKit, tmp_path: Path) -> None:
    blocks = (ROOT / "docs/guides/python.md").read_text().split("```")
    [example] = [block.removeprefix("python") for block in blocks if "def tokenize" in block]

    tokenizer = {
        "version": "1.0",
        "truncation": {"max_length": 2, "strategy": "LongestFirst", "stride": 0, "direction": "Right"},
        "pre_tokenizer": {"type": "Whitespace"},
        "model": {"type": "WordLevel", "vocab": {"?": 0, "one": 1, "two": 2}, "unk_token": "?"},
    }
    (tmp_path / "tokenizer.json").write_text(json.dumps(tokenizer))
    (tmp_path / "a.txt").write_text("two one three")
    kit.models.push("minilm", tmp_path / "tokenizer.json", aliases="production")
    kit.datasets.push("reviews", tmp_path / "a.txt")

    exec(example, {"client": kit})
    assert json.loads(kit.get("dataset:tokens/a.txt.json")) == [2, 1, 0]


def test_mistakes_are_named(kit: IPFSKit, texts: Path) -> None:
    for function, reason in [(lambda path: sys.exit(0), "SystemExit"), (lambda path: {1}, "returned a set")]:
        with pytest.raises(errors.TaskError, match=reason):
            kit.map(function, texts, glob="a.txt")

    lock = threading.Lock()
    with pytest.raises(TypeError, match="setup="):
        kit.map(lambda path: lock.locked(), texts)
    with pytest.raises(TypeError, match="not a list"):
        kit.map(shout, ["a.txt"])
    with pytest.raises(errors.InvalidError, match="is a file"):
        kit.map(shout, texts / "a.txt")
    with pytest.raises(FileNotFoundError):
        kit.run_job("hash", "./absent")


def test_async_map_on_this_node_alone(node: Daemon, kit: IPFSKit, texts: Path) -> None:
    async def size(path: Path) -> int | None:
        return path.stat().st_size if path.name == "a.txt" else None

    async def run() -> dict[str, Any]:
        async with AsyncIPFSClient(repo=node.repo, start=False) as client:
            return await client.map(size, texts, parallel=0, progress=False)

    assert results(kit, asyncio.run(run())) == {"a.txt": "3"}


MAP_ON_A_NEW_REPO = """
import sys, ipfs_kit_sdk
client = ipfs_kit_sdk.IPFSClient(repo=sys.argv[1])
job = client.map(lambda path: path.read_text().upper(), sys.argv[2], glob="a.txt", progress=False)
print(dict(client.read_folder(job["cid"])))"""


def test_map_needs_no_setting_on_a_daemon_that_it_starts(texts: Path, tmp_path: Path) -> None:
    launcher = [ROOT / "tests/rigs/as_system_python.sh"]
    assert python(MAP_ON_A_NEW_REPO, tmp_path / "new", texts, launcher=launcher) == "{'a.txt': b'ONE'}"


def test_two_variables_give_that_daemon_another_python(texts: Path, tmp_path: Path) -> None:
    launcher = ["env", *(f"{name}={value}" for name, value in THIS_PYTHON.items())]
    assert python(MAP_ON_A_NEW_REPO, tmp_path / "new", texts, launcher=launcher) == "{'a.txt': b'ONE'}"


def test_a_client_with_an_address_or_token_is_not_the_owner(lone: Daemon, texts: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("IPFS_KIT_PATH", str(lone.repo))
    program = texts.with_name("copy.sh")
    program.write_text("#!/bin/sh\ncat\n")
    job = {"over": texts, "program": program, "each": True, "glob": "a.txt"}

    owner = IPFSClient()
    assert results(owner, owner.run_job(**job)) == {"a.txt": "one"}

    token = lone.cli("auth", "create", "tests", "--scope", "read,write,tasks")
    others = [IPFSClient(lone.url), IPFSClient(token=token)]
    for name, value in {"IPFS_KIT_API_URL": lone.url, "IPFS_KIT_API_TOKEN": token}.items():
        with monkeypatch.context() as patch:
            patch.setenv(name, value)
            others.append(IPFSClient())

    for other in others:
        with pytest.raises(errors.IPFSError, match="tasks.program_authors"):
            other.run_job(**job)


def test_a_refused_job_leaves_no_proof(lone: Daemon, texts: Path) -> None:
    with pytest.raises(errors.InvalidError):
        IPFSClient(repo=lone.repo).run_job("hash", texts, chunk="many")
    assert not list(lone.repo.glob("owner-*"))


def test_versions_in_and_out(kit: IPFSKit, texts: Path) -> None:
    sources = {kit.datasets.push("texts", texts)["id"], kit.models.push("prefix", texts, aliases="best")["id"]}

    inputs = {"prefix": "model://prefix@best/a.txt"}
    job = kit.map(lambda path, prefix: shout(prefix) + path.read_text(), "dataset:texts@1/deep", inputs=inputs, push="dataset:joined")

    assert kit.get(f"{job['pushed']}/ü b.txt") == b"ONEtwo"
    assert sources <= {source["cid"] for source in kit.datasets.get("joined")["sources"]}


def test_run_job_takes_local_folders_and_programs(kit: IPFSKit, texts: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(texts.parent)
    Path("size.sh").write_text("#!/bin/sh\nwc -c\n")
    Path("all.sh").write_text("#!/bin/sh\nfind input -type f -exec cat {} + | sort >output/all\n")

    job = kit.run_job(over="./in", program="./size.sh", each=True, reduce="./all.sh")
    assert results(kit, job)["all"].split() == ["3", "3", "5"]


def test_task_handlers_of_ipfs_kit_py(kit: IPFSKit, texts: Path) -> None:
    def outcome(task: dict[str, Any]) -> dict[str, Any]:
        eventually(lambda: kit("get_task_status", task_id=task["task_id"])["status"] in ("completed", "failed"))
        return kit.get_task_status(task["task_id"])

    kit.register_task_handler(task_type="image_processing", handler_func=lambda payload: payload["operations"][0])
    good = kit.submit_cluster_task(task_type="image_processing", payload={"operations": ["resize"]})
    bad = kit("create_task", task_type="image_processing", parameters={})

    assert outcome(good)["result"] == "resize"
    assert "KeyError: 'operations'" in outcome(bad)["error"]
    assert outcome(kit.create_task("hash"))["kind"] == "hash"


def test_proposals_and_metrics_of_ipfs_kit_py(node: Daemon, kit: IPFSKit) -> None:
    assert kit.propose_config_change(key="tasks.per_author", value=4321)["success"]
    assert "4321" in node.cli("cluster", "config", "show", "--format", "json")

    eventually(lambda: kit.get_cluster_metrics()["node_metrics"].get("peer") == node.id)
    eventually(lambda: kit.get_cluster_metrics(include_history=True)["history"])
    assert kit.get_cluster_metrics()["member_metrics"] == {}
