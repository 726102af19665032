"""Calls about tasks that overlap share their requests."""

import asyncio
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from ipfs_kit_sdk import AsyncIPFSClient, _session, errors

STREAM = "POST /api/v2/tasks/stream"


@pytest.fixture
def routes(requests_match_the_api, monkeypatch):
    """Counts the requests by their route."""
    counts = Counter()
    build = _session.Session._build

    def counted(session, node, request, seconds):
        counts[request.route] += 1
        return build(session, node, request, seconds)

    monkeypatch.setattr(_session.Session, "_build", counted)
    return counts


def run(master, calls):
    async def main():
        async with AsyncIPFSClient(master.url) as client:
            return await calls(client)

    return asyncio.run(main())


def test_a_lone_call_shares_nothing(client, worker, routes):
    assert client.wait_task(client.submit_task("noop")["id"])["state"] == "completed"
    assert STREAM not in routes


def test_coroutines_share_requests_and_get_what_a_lone_call_gets(master, worker, routes):
    async def calls(client):
        accepted = await asyncio.gather(*(client.submit_task("noop", params={"n": n}) for n in range(100)))
        return accepted, await asyncio.gather(*(client.wait_task(task["id"]) for task in accepted))

    accepted, ended = run(master, calls)
    assert len({task["id"] for task in accepted}) == 100
    assert [(task["id"], task["state"]) for task in ended] == [(task["id"], "completed") for task in accepted]
    assert (accepted[0].keys(), ended[0].keys()) == (accepted[1].keys(), ended[1].keys())
    assert routes[STREAM] == 2 and routes.total() == 5


def test_threads_share_requests(client, worker, routes):
    blocked = client.submit_task("noop", needs="absent-label")["id"]
    with ThreadPoolExecutor(17) as pool:
        waiting = pool.submit(client.wait_task, blocked)
        ended = list(pool.map(lambda _: client.wait_task(client.submit_task("noop")["id"]), range(48)))

        client.cancel_task(blocked)
        assert waiting.exception().reply["state"] == "cancelled"

    assert len({task["id"] for task in ended}) == 48 and routes[STREAM]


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


def test_calls_beyond_the_size_of_a_request_are_divided(master, worker, routes):
    async def calls(client):
        return await asyncio.gather(*(client.submit_task("noop", params={"text": "x" * 7_000}) for _ in range(60)))

    assert len({task["id"] for task in run(master, calls)}) == 60
    assert routes[STREAM] == 3 and routes.total() == 4


def test_shared_calls_fail_at_a_daemon_without_the_route(master, worker, routes, monkeypatch):
    build = _session.Session._build

    def misdirected(session, node, request, seconds):
        built = build(session, node, request, seconds)
        built.url = built.url.copy_with(raw_path=built.url.raw_path.replace(b"/stream", b"/absent"))
        return built

    monkeypatch.setattr(_session.Session, "_build", misdirected)
    lone, *shared = run(master, lambda client: asyncio.gather(*map(client.submit_task, ["noop"] * 3), return_exceptions=True))

    assert lone["id"] and routes == {"POST /api/v2/tasks": 1, STREAM: 1}
    assert [type(error) for error in shared] == [errors.NotFoundError] * 2


def test_only_an_older_daemon_suggests_an_upgrade(client, monkeypatch):
    monkeypatch.setattr("contract.Contract.check", lambda *_: None)
    tasks = [{"kind": "noop", "of_a_later_release": True}]
    with pytest.raises(errors.InvalidError, match="of_a_later_release") as raised:
        client.submit_tasks(tasks)
    assert "upgrade" not in str(raised.value)

    monkeypatch.setattr(_session, "API_REVISION", _session.API_REVISION + 1)
    with pytest.raises(errors.InvalidError, match="of_a_later_release.*upgrade it$"):
        client.submit_tasks(tasks)
