"""An error after a reply's first bytes keeps the node's reason."""

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from rig import Daemon, eventually

from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient, errors


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Daemon]:
    with Daemon(tmp_path / "repo") as daemon:
        yield daemon


@pytest.fixture
def folder(node: Daemon, tmp_path: Path) -> str:
    (tmp_path / "in").mkdir()
    for name in "abc":
        (tmp_path / "in" / name).write_bytes(random.Random(name).randbytes(600_000))
    return node.cli("add", "-rQ", "--pin=false", tmp_path / "in")


def found_cluster(node: Daemon) -> None:
    node.cli("cluster", "init")
    eventually(lambda: node.kit("cluster", "status")["feature_level"] >= 6)


def test_a_job_that_has_reported_progress(node: Daemon, folder: str) -> None:
    found_cluster(node)

    def options(name: str) -> dict[str, Any]:
        return {"needs": "absent-label", "progress": lambda _: node.execute("auth", "revoke", name)}

    def token(name: str) -> str:
        return node.cli("auth", "create", name, "--scope", "read,tasks")

    async def run() -> None:
        async with AsyncIPFSClient(node.url, token=token("async")) as client:
            await client.run_job("hash", folder, **options("async"))

    with pytest.raises(errors.DeniedError, match="token"):
        IPFSClient(node.url, token=token("blocking")).run_job("hash", folder, **options("blocking"))
    with pytest.raises(errors.DeniedError, match="token"):
        asyncio.run(run())


def test_a_followed_log(node: Daemon, folder: str, tmp_path: Path) -> None:
    node.stop()
    handler = tmp_path / "forever.sh"
    handler.write_text("#!/bin/sh\necho started >&2\nexec sleep 600\n")
    handler.chmod(0o755)

    with Daemon(node.repo, IPFS_KIT_TASKS_HANDLERS=f"forever={handler}") as node:
        found_cluster(node)
        client = IPFSClient(node.url, token=node.cli("auth", "create", "reader", "--scope", "read,tasks"))
        logs = client.job_logs(client.submit_job("forever", folder, glob="a")["id"], follow=True)
        assert next(logs)["text"] == "started\n"

        node.cli("auth", "revoke", "reader")
        with pytest.raises(errors.DeniedError, match="token"):
            list(logs)
        node.stop()


def test_reads_that_reach_a_missing_block(node: Daemon, folder: str) -> None:
    missing = node.cli("refs", f"{folder}/c").split()[-1]
    node.cli("block", "rm", missing)
    client = IPFSClient(node.url, timeout=0.3)

    with pytest.raises(errors.NotFoundError, match=missing):
        list(client.read_folder(folder))
    with pytest.raises(errors.NotFoundError, match=missing):
        client.get(f"{folder}/c")

    # The connection is used again, without the earlier reply's error.
    assert len(client.get(f"{folder}/a")) == 600_000
