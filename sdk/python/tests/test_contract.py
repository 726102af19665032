"""Beside these, conftest.py compares every request of every test with the API's description."""

import re
from pathlib import Path

import pytest

import ipfs_kit_sdk
from ipfs_kit_sdk import _jobs, _tables


def test_routes(contract):
    package = Path(ipfs_kit_sdk.__file__).parent
    assert "site-packages" in package.parts and (package / "py.typed").exists()
    called = set(re.findall(r'"([A-Z]+ /[^"]*)"', "".join(file.read_text() for file in package.glob("*.py"))))
    assert called - contract.operations.keys() == set()
    covered_in_full = {route for route in contract.operations if re.search("/v2/(jobs|plugins|registry|samples)", route)}
    # The SDK leaves these to `ipfs-kit job pack`.
    assert covered_in_full - called == {"GET /api/v2/jobs/pythons", "POST /api/v2/jobs/pack"}


def test_job_options(contract):
    sent = _jobs._job("kind", "over", dict.fromkeys(_jobs.JobOptions.__optional_keys__, ()))
    assert sent.keys() == contract.body("POST /api/v2/jobs/submit")["properties"].keys()


def test_every_column_is_a_key_of_its_reply(contract):
    for schema, route, key in [
        (_tables.RECORDS, "GET /api/v2/meta/query", "records"),
        (_tables.STATE["members"], "GET /api/v2/cluster/peers", None),
        (_tables.STATE["resources"], "GET /api/v2/cluster/resources", "members"),
        (_tables.STATE["tasks"], "GET /api/v2/tasks", "tasks"),
        (_tables.STATE["pins"], "GET /api/v0/cluster/status", "pins"),
    ]:
        assert set(schema.names) - contract.rows(route, key).keys() <= {"duration_ms"}, route


def test_differences_are_found(contract):
    for request in [
        ("GET /api/v2/absent", [], None),
        ("GET /api/v2/stat", [], None),
        ("GET /api/v2/stat", ["arg", "renamed"], None),
        ("POST /api/v2/meta", [], {"records": [{"renamed": 1}]}),
    ]:
        with pytest.raises(AssertionError):
            contract.check(*request)
