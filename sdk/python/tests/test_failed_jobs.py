"""A failed job names its input, shows its log, and gives a command that repeats it. Jobs have telling names."""

import asyncio
import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from rig import THIS_PYTHON, Daemon, eventually

from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient, errors

# The cluster has one member.
pytestmark = pytest.mark.filterwarnings("ignore:.* has only 1 of 2 copies")

BAD_FILE = "it's $ü.txt"
SCRIPT = """
import sys
print("\\x1b[32mgreen\\x1b[0m\\n 10%\\r 50%\\r100%", file=sys.stderr)
print(int(sys.stdin.read()))
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    settings = {"IPFS_KIT_TASKS_PROGRAM_AUTHORS": "self", **THIS_PYTHON}
    with Daemon(tmp_path_factory.mktemp("failed") / "a repo", **settings) as daemon:
        daemon.cli("cluster", "init")
        eventually(lambda: daemon.kit("cluster", "status")["feature_level"] >= 6)
        yield daemon


@pytest.fixture
def client(node: Daemon) -> Iterator[IPFSClient]:
    with IPFSClient(repo=node.repo, start=False) as client:
        yield client


@pytest.fixture
def numbers(tmp_path: Path) -> Path:
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a.txt").write_text("1")
    (tmp_path / "in" / BAD_FILE).write_text("two")
    return tmp_path / "in"


@pytest.fixture
def job(numbers: Path) -> dict[str, Any]:
    script = numbers.with_name("parse.py")
    script.write_text(SCRIPT)
    return {"over": numbers, "program": script, "each": True, "chunk": 2}


def failure(call: Callable[[], object]) -> errors.TaskError:
    with pytest.raises(errors.TaskError) as raised:
        call()
    return raised.value


def repeated(error: errors.TaskError, folder: Path) -> str:
    """What the command prints when it is pasted into a shell."""
    (folder / "bin").mkdir()
    (folder / "bin/ipfs-kit").symlink_to(os.environ["IPFS_KIT_BIN"])
    env = os.environ | {"PATH": f"{folder}/bin:/usr/bin:/bin"}

    done = subprocess.run(error.repeat, shell=True, cwd=folder, env=env, capture_output=True, text=True, timeout=60)
    assert done.returncode != 0
    return done.stderr


def assert_has_input_and_log(error: errors.TaskError) -> None:
    assert error.files == [BAD_FILE]
    assert "\ngreen\n100%\nTraceback" in error.log
    assert 'parse.py", line 4' in error.log
    assert BAD_FILE in str(error) and error.log.rstrip() in str(error)


@pytest.mark.parametrize("kind", ["foreground", "detached", "async foreground", "async detached"])
def test_a_failed_script_explains_itself(node: Daemon, client: IPFSClient, job: dict[str, Any], tmp_path: Path, kind: str) -> None:
    async def run_async() -> None:
        async with AsyncIPFSClient(node.url) as client:
            await (client.wait_job((await client.submit_job(**job))["id"]) if "detached" in kind else client.run_job(**job))

    calls = {"foreground": lambda: client.run_job(**job), "detached": lambda: client.wait_job(client.submit_job(**job)["id"])}
    error = failure(calls.get(kind, lambda: asyncio.run(run_async())))

    assert_has_input_and_log(error)
    assert str(error).endswith(error.repeat)
    assert vars(pickle.loads(pickle.dumps(error))) == vars(error)

    printed = repeated(error, tmp_path)
    assert 'parse.py", line 4' in printed and error.log.splitlines()[-1] in printed


def test_the_command_of_a_client_with_a_token_asks_for_it(node: Daemon, job: dict[str, Any]) -> None:
    token = node.cli("auth", "create", "repeater", "--scope", "admin")
    error = failure(lambda: IPFSClient(node.url, token=token).run_job(**job))
    assert "IPFS_KIT_API_TOKEN" in str(error) and token not in str(error)


@pytest.mark.parametrize("chunk", [None, 2])
def test_a_failed_function_is_repeated_with_its_inputs(client: IPFSClient, numbers: Path, tmp_path: Path, chunk: int | None) -> None:
    def scale(path: Path, factor: Path) -> int:
        return int(factor.read_text()) * int(path.read_text())

    error = failure(lambda: client.map(scale, numbers, inputs={"factor": numbers / "a.txt"}, chunk=chunk, progress=False))
    assert error.files == [BAD_FILE]
    assert "in scale\n    return int(factor.read_text()) * int(path.read_text())\nValueError" in error.log

    printed = repeated(error, tmp_path)
    assert all(line in printed for line in error.log.splitlines())


def test_a_corrected_function_runs_on_the_failed_file_alone(client: IPFSClient, numbers: Path) -> None:
    error = failure(lambda: client.map(lambda path: int(path.read_text()), numbers, progress=False))

    job = client.map(lambda path: len(path.read_text()), numbers, only=error.files[0], progress=False)
    assert dict(client.read_folder(job["cid"])) == {BAD_FILE: b"3"}


def test_foreground_jobs_are_listed_on_request(client: IPFSClient, job: dict[str, Any]) -> None:
    id = client.run_job(**job, glob="a.txt")["id"]

    assert {one["id"]: one["name"] for one in client.jobs(foreground=True)}[id] == "parse.py"
    assert id not in [one["id"] for one in client.jobs()]


def test_repeating_a_script_adds_no_version(client: IPFSClient, job: dict[str, Any]) -> None:
    options = job | {"glob": "a.txt", "push": "dataset:parsed"}

    assert client.run_job(**options)["pushed"] == client.run_job(**options)["pushed"] == "dataset:parsed@1"
    assert client.wait_job(client.submit_job(**options)["id"])["pushed"] == "dataset:parsed@1"


def test_jobs_are_named_after_functions(client: IPFSClient, numbers: Path) -> None:
    def prefixed(prefix: str, path: Path) -> str:
        return prefix + path.name

    class Counter:
        def __call__(self, path: Path) -> int:
            return 1

    def odd(path: Path) -> int:
        return 2

    odd.__name__ = "two\nlines" + "ü" * 100
    functions = {
        "prefixed": partial(prefixed, "a"),
        "Counter": Counter(),
        "lambda in test_failed_jobs.py": lambda path: 3,
        "two lines" + "ü" * 58 + "…": odd,
    }
    for name, function in functions.items():
        client.map(function, numbers, glob="a.txt", push="dataset:named", progress=False)
        assert client.datasets.get("named")["message"] == name


def test_the_second_run_of_a_script_reuses_everything(node: Daemon, numbers: Path) -> None:
    code = """
import dataclasses, sys, ipfs_kit_sdk
WORDS = {"one", "two", "three", "four"}

@dataclasses.dataclass
class Result:
    is_word: bool

def classify(path):
    return dataclasses.asdict(Result(path.read_text() in WORDS))

job = ipfs_kit_sdk.IPFSClient(repo=sys.argv[1]).map(classify, sys.argv[2], reuse=True, push="dataset:words", progress=False)
print(job["reused"], job["pushed"])"""
    command = [sys.executable, "-c", code, node.repo, numbers]
    printed = [subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": seed}, text=True, timeout=60) for seed in "12"]
    assert printed == ["0 dataset:words@1\n", "2 dataset:words@1\n"]


def test_a_function_that_cannot_be_reused_warns(client: IPFSClient, numbers: Path) -> None:
    alike = {object(), object()}
    with pytest.warns(UserWarning, match="may not be reused.*set of object objects"):
        client.map(lambda path: len(alike), numbers, glob="a.txt", reuse=True, progress=False)


def test_the_log_of_a_lost_worker_is_an_error(node: Daemon, client: IPFSClient, numbers: Path, tmp_path: Path) -> None:
    handler = tmp_path / "talk"
    handler.write_text("#!/bin/sh\necho hello >&2\ncp input/a.txt output/\n")
    handler.chmod(0o755)

    with node.invite(tmp_path / "worker", IPFS_KIT_TASKS_HANDLERS=f"talk={handler}"):
        id = client.wait_job(client.submit_job("talk", numbers, glob="a.txt")["id"], timeout=90)["id"]
        assert "hello" in "".join(line["text"] for line in client.job_logs(id))

    with pytest.raises(errors.OfflineError, match="1 of the logs"):
        list(client.job_logs(id))
