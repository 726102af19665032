import os
import socket
import sys

import fsspec
import pytest
from contract import Contract
from rig import Daemon, daemons

from ipfs_kit_sdk import IPFSClient, _session


def pytest_terminal_summary(terminalreporter):
    """Prints a line for each test that proved nothing, which `.ci/run` repeats in its summary."""
    for outcome in ("skipped", "xfailed"):
        for report in terminalreporter.stats.get(outcome, []):
            reason = report.wasxfail if outcome == "xfailed" else report.longrepr[2]
            terminalreporter.write_line(f"LOUD  {outcome} {report.nodeid}: {reason}")


@pytest.fixture(scope="session", autouse=True)
def master(tmp_path_factory):
    """The daemon that a client without arguments finds."""
    repo = tmp_path_factory.mktemp("master")
    for name in [name for name in os.environ if name.startswith("IPFS_") and name != "IPFS_KIT_BIN"]:
        del os.environ[name]
    # Also for the daemons that clients start.
    os.environ.update(daemons.DEFAULT_VARIABLES, IPFS_KIT_PATH=str(repo), IPFS_KIT_SWARM_LISTEN="/ip4/127.0.0.1/tcp/0", IPFS_KIT_LOG="warn")
    os.environ["XDG_CACHE_HOME"] = str(tmp_path_factory.mktemp("cache"))
    # Plugins and examples run "python3".
    os.environ["PATH"] = os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]
    with Daemon(repo) as daemon:
        daemon.cli("cluster", "init")
        yield daemon


@pytest.fixture(scope="session")
def worker(master, tmp_path_factory):
    settings = {"IPFS_KIT_TASKS_HANDLERS": "fail=/bin/false,echo=/bin/cp args.json value.json", "IPFS_KIT_TASKS_LABELS": "gpus=2"}
    with master.invite(tmp_path_factory.mktemp("worker"), **settings) as daemon:
        yield daemon


@pytest.fixture(scope="session")
def contract(master):
    return Contract(master.url)


@pytest.fixture(autouse=True)
def requests_match_the_api(contract, monkeypatch):
    build = _session.Session._build

    def checked(session, node, request, seconds):
        built = build(session, node, request, seconds)
        contract.check(request.route, {*request.query, *built.url.params}, request.body)
        return built

    monkeypatch.setattr(_session.Session, "_build", checked)


@pytest.fixture(autouse=True)
def load_causes_no_failover(monkeypatch):
    monkeypatch.setattr(_session, "SUSPECT_SECONDS", 30)
    monkeypatch.setattr(_session, "QUICK_CONNECT_SECONDS", 30)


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
