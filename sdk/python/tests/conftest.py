import json
import os
import socket

import fsspec
import pytest
from rig import Daemon

from ipfs_kit_sdk import IPFSClient


@pytest.fixture(scope="session", autouse=True)
def master(tmp_path_factory):
    """The daemon that a client without arguments finds."""
    repo = tmp_path_factory.mktemp("master")
    for name in [name for name in os.environ if name.startswith("IPFS_") and name != "IPFS_KIT_BIN"]:
        del os.environ[name]
    os.environ.update(
        IPFS_KIT_PATH=str(repo), IPFS_KIT_CONFIG=os.devnull, IPFS_KIT_SWARM_LISTEN="/ip4/127.0.0.1/tcp/0", IPFS_KIT_LOG="warn"
    )
    with Daemon(repo) as daemon:
        daemon.cli("cluster", "init")
        yield daemon


@pytest.fixture(scope="session")
def worker(master, tmp_path_factory):
    token = json.loads(master.cli("cluster", "token", "create", "--role", "worker", "--format", "json"))["token"]
    flags = ["--join", master.address, "--token", token]
    with Daemon(tmp_path_factory.mktemp("worker"), *flags, IPFS_KIT_TASKS_HANDLERS="fail=/bin/false") as daemon:
        yield daemon


@pytest.fixture
def client(master):
    with IPFSClient(master.url) as client:
        yield client


@pytest.fixture
def mfs():
    return fsspec.filesystem("mfs")


@pytest.fixture
def dead():
    """An address that refuses connections."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"
