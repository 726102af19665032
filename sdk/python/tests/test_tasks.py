"""Calls about tasks share one connection."""

import asyncio
import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import Relay

from ipfs_kit_sdk import AsyncIPFSClient, IPFSClient, _session, _tasks, errors

# The request that finds the node for a connection.
OPENING = "GET /health"


@pytest.fixture
def routes(requests_match_the_api, monkeypatch):
    """Counts the requests by their route."""
    counts = Counter()
    build = _session.Session._build

    def counted(session, node, request, seconds):
        counts[request.route] += 1
        return build(session, node, request, seconds)

    monkeypatch.setattr(_session.Session, "_build", counted)
    monkeypatch.setattr(_tasks, "IDLE_SECONDS", 60)
    return counts


def run(master, calls):
    async def main():
        async with AsyncIPFSClient(master.url) as client:
            return await calls(client)

    return asyncio.run(main())


def test_arguments_and_values_keep_their_types(client, worker, routes):
    args = {"float": 1.0, "long": 2**70, "text": "é\u2028", "list": [None, True]}
    for direct in (False, True):
        task = client.wait_task(client.submit_task("echo", args=args, direct=direct)["id"])
        assert repr(task["args"]) == repr(task["value"]) == repr(args)
    assert routes == {OPENING: 1}

    largest = ["é" * 4000, *[1] * 4190]
    assert client.wait_task(client.submit_task("echo", args=largest)["id"])["value"] == largest
    with pytest.raises(errors.InvalidError, match="16 KiB"):
        client.submit_task("echo", args="x" * 20_000)


def test_coroutines_share_the_connection(master, worker, routes):
    async def calls(client):
        accepted = await asyncio.gather(*(client.submit_task("noop", params={"n": n}) for n in range(100)))
        return accepted, await asyncio.gather(*(client.wait_task(task["id"]) for task in accepted))

    accepted, ended = run(master, calls)
    assert len({task["id"] for task in accepted}) == 100
    assert [(task["id"], task["state"]) for task in ended] == [(task["id"], "completed") for task in accepted]
    assert routes == {OPENING: 1}


def test_threads_share_the_connection(client, worker, routes):
    blocked = client.submit_task("noop", needs="absent-label")["id"]
    with ThreadPoolExecutor(17) as pool:
        waiting = pool.submit(client.wait_task, blocked)
        ended = list(pool.map(lambda _: client.wait_task(client.submit_task("noop")["id"]), range(48)))

        client.cancel_task(blocked)
        assert waiting.exception().reply["state"] == "cancelled"

    assert len({task["id"] for task in ended}) == 48 and routes[OPENING] == 1


def test_each_call_has_its_own_error_and_time_limit(master, worker):
    async def calls(client):
        blocked = (await client.submit_task("noop", needs="absent-label"))["id"]
        outcomes = await asyncio.gather(
            client.submit_task("noop"),
            client.submit_task("No Kind"),
            client.wait_task("no-id"),
            client.wait_task(blocked, timeout=0.2),
            client.submit_task("noop"),
            return_exceptions=True,
        )
        malformed = [client.submit_task("noop", priority=priority) for priority in (0, 1_000, 1)]
        outcomes += await asyncio.gather(*malformed, return_exceptions=True)
        await client.cancel_task(blocked)
        return outcomes

    kinds = [type(outcome) for outcome in run(master, calls)]
    assert kinds == [dict, errors.InvalidError, errors.InvalidError, errors.TimedOutError, dict, dict, errors.InvalidError, dict]


def test_calls_beyond_the_size_of_a_message_are_divided(master, worker, routes):
    async def calls(client):
        return await asyncio.gather(*(client.submit_task("noop", params={"text": "x" * 7_000}) for _ in range(60)))

    assert len({task["id"] for task in run(master, calls)}) == 60
    assert routes == {OPENING: 1}


def test_a_broken_connection_repeats_waits_and_no_submission(client, master, worker, routes):
    with Relay(master) as lossy, IPFSClient([lossy.url, master.url]) as relayed, ThreadPoolExecutor(1) as pool:
        blocked = relayed.submit_task("noop", needs="absent-label")["id"]
        waiting = pool.submit(relayed.wait_task, blocked)

        lossy.budget = lossy.moved
        with pytest.raises(errors.OfflineError, match="may have been accepted"):
            relayed.submit_task("noop", args="sent once")
        assert len({task["id"] for task in client.tasks("all") if task["args"] == "sent once"}) == 1

        client.cancel_task(blocked)
        assert waiting.exception().reply["state"] == "cancelled"
        assert relayed.submit_task("noop")["id"]


def test_an_idle_connection_is_replaced(client, worker, routes, monkeypatch):
    monkeypatch.setattr(_tasks, "IDLE_SECONDS", 0.001)
    for _ in range(20):
        assert client.wait_task(client.submit_task("noop")["id"])["state"] == "completed"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_has_a_connection_of_its_own(client, worker, routes):
    before = client.submit_task("noop")["id"]
    if (child := os.fork()) == 0:
        try:
            client.wait_task(client.submit_task("noop")["id"])
            client.close()
            os._exit(0)
        finally:
            os._exit(1)

    assert os.waitpid(child, 0)[1] == 0
    assert client.wait_task(before)["state"] == "completed" and routes == {OPENING: 1}


def test_a_token_with_the_lowest_rate_can_submit(master):
    token = master.cli("auth", "create", "slow-submitter", "--scope", "tasks", "--rate-limit", "1")
    assert IPFSClient(master.url, token=token).submit_task("noop")["id"]


def test_a_wrong_token_is_named(master):
    with pytest.raises(errors.DeniedError, match="token is wrong"):
        IPFSClient(master.url, token="ipka_" + "0" * 48).submit_task("noop")


def test_only_an_older_daemon_suggests_an_upgrade(client, monkeypatch):
    monkeypatch.setattr("contract.Contract.check", lambda *_: None)
    tasks = [{"kind": "noop", "of_a_later_release": True}]
    with pytest.raises(errors.InvalidError, match="of_a_later_release") as raised:
        client.submit_tasks(tasks)
    assert "upgrade" not in str(raised.value)

    monkeypatch.setattr(_session, "API_REVISION", _session.API_REVISION + 1)
    with pytest.raises(errors.InvalidError, match="of_a_later_release.*upgrade it$"):
        client.submit_tasks(tasks)
