"""The official Python client: the calls of calls.json, and what the server must refuse. Started by mcp.sh."""

import asyncio
import base64
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import httpx2
from daemons import Daemon
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client

CALLS = json.loads(Path(__file__).with_name("calls.json").read_text())
BIN, URL, OPEN_URL, TOKEN, READER = (os.environ[name] for name in ("BIN", "URL", "OPEN_URL", "TOKEN", "READER"))
WRITE = ("--allow-write", "--allow-folder", "shared")


def stdio(*flags):
    return StdioServerParameters(command=BIN, args=["--repo", "master", "mcp", *flags])


def http(token):
    return streamable_http_client(URL, http_client=httpx2.AsyncClient(headers={"Authorization": f"Bearer {token}"}, timeout=60))


async def answer(client, tool, **arguments):
    result = await client.call_tool(tool, arguments)
    assert not result.is_error, (tool, result.content)
    return result.structured_content


async def refusal(client, tool, **arguments):
    result = await client.call_tool(tool, arguments)
    assert result.is_error, (tool, arguments, result.content)
    return result.content[0].text


async def every_tool(client):
    assert {tool.name for tool in (await client.list_tools()).tools} == {call["tool"] for call in CALLS}
    kept = {}

    def filled(value):
        return json.loads(re.sub(r"\$[A-Z]+", lambda name: kept[name[0]], json.dumps(value)))

    for call in CALLS:
        result = await answer(client, call["tool"], **filled(call["with"]))
        for path, wanted in filled(call["gives"]).items():
            found = result
            for key in path.split("."):
                found = found[int(key) if key.isdigit() else key]
            assert found == wanted, (call, result)
        kept.update({name: result[key] for name, key in call.get("keep", {}).items()})
    notes = f"ipfs://{kept['$NOTES']}"
    assert (notes, "notes") in [(found.uri, found.name) for found in (await client.list_resources()).resources]
    assert len((await client.list_resource_templates()).resource_templates) == 4
    assert (await client.read_resource(f"{notes}/note%201.txt")).contents[0].text == "note 1\n"
    assert len(json.loads((await client.read_resource(notes)).contents[0].text)["entries"]) == 5


async def tools():
    for mode, revision in (("auto", "2026-07-28"), ("legacy", "2025-11-25")):
        for transport in (stdio(*WRITE), http(TOKEN)):
            async with Client(transport, mode=mode) as client:
                assert client.protocol_version == revision
                await every_tool(client)


async def pages(client):
    text = "€😀x" * 30_000
    cid, read, offset = (await answer(client, "add", text=text))["cid"], "", 0
    while offset is not None:
        page = await answer(client, "read_file", path=cid, offset=offset, limit=65_533)
        read, offset = read + page["text"], page["next"]
    assert read == text
    Path("shared/binary").write_bytes(bytes(range(256)) * 1024)
    cid = (await answer(client, "add", local_path="binary"))["cid"]
    assert base64.b64decode((await answer(client, "read_file", path=cid, limit=2**60))["base64"]) == bytes(range(256)) * 256
    assert base64.b64decode((await client.read_resource(f"ipfs://{cid}")).contents[0].blob) == bytes(range(256)) * 1024
    assert "read_file" in await refusal(client, "list_folder", path=cid)
    assert "cursor" in await refusal(client, "list_pins", cursor="-1")
    assert "clutser" in await refusal(client, "unpin", cid=cid, clutser=True)


async def local_files(client):
    Path("shared/mixed").mkdir()
    for name in ("private.txt", "shared/mixed/.env"):
        Path(name).write_text("private")
    Path("shared/mixed/link").symlink_to(Path("private.txt").absolute())
    os.mkfifo("shared/pipe")
    paths = ("../private.txt", os.path.abspath("private.txt"), "mixed/link", "mixed/.env", "pipe", "absent", "-")
    assert len({await refusal(client, "add", local_path=path) for path in paths}) == 1
    listed = await answer(client, "list_folder", path=(await answer(client, "add", local_path="mixed"))["cid"])
    assert [(entry["name"], entry["type"]) for entry in listed["entries"]] == [("link", "symlink")]


async def schemas(client: Client) -> None:
    for tool in (await client.list_tools()).tools:
        assert tool.output_schema["properties"], tool.name
        # Strict Ajv refuses the first, and google-genai the second.
        assert not re.search('"format"|"additionalProperties": false', json.dumps(tool.input_schema)), tool.name

    assert len((await answer(client, "list_pins", limit=1.0))["pins"]) == 1
    assert "invalid arguments" in await refusal(client, "list_pins", limit=1.5)


async def images(client: Client) -> None:
    jpeg = b"\xff\xd8\xff\xe0" + bytes(100_000)
    Path("shared/photo").write_bytes(jpeg)
    cid = (await answer(client, "add", local_path="photo"))["cid"]

    _, image = (await client.call_tool("read_file", {"path": cid})).content
    assert (image.mime_type, base64.b64decode(image.data)) == ("image/jpeg", jpeg)
    part = await client.call_tool("read_file", {"path": cid, "limit": 100})
    assert [block.type for block in part.content] == ["text"]


async def versions(client: Client) -> None:
    os.environ["XDG_CACHE_HOME"] = os.path.abspath("cache")
    subprocess.run([BIN, "--repo", "master", "dataset", "push", "acme/notes", "shared/notes", "--alias", "best"], check=True)

    for version in ("dataset:acme/notes", "dataset:acme/notes@1", "dataset://acme/notes@best"):
        assert len((await answer(client, "list_folder", path=version))["entries"]) == 5
        assert (await answer(client, "read_file", path=f"{version}/note 2.txt"))["text"] == "note 2\n"
    assert (await client.read_resource("dataset://acme/notes@1/note%202.txt")).contents[0].text == "note 2\n"
    for absent in ("dataset:acme/notes@2", "model:acme/notes"):
        assert "acme/notes" in await refusal(client, "stat", path=absent)

    inputs = {"over": "dataset:acme/notes@best", "with": {"extra": "dataset://acme/notes/note%201.txt"}}
    job = await answer(client, "run_job", kind="copy", glob=["note 2.txt"], push="dataset:copied", **inputs)
    while job["state"] in ("pending", "running"):
        job = await answer(client, "job_status", id=job["id"], wait_seconds=20)
    assert (await answer(client, "read_file", path="dataset:copied/extra"))["text"] == "note 1\n", job
    assert [log["input"] for log in (await answer(client, "job_logs", id=job["id"]))["logs"]] == ["note 2.txt"]


async def late_daemon() -> None:
    async with Client(StdioServerParameters(command=BIN, args=["--repo", "late", "mcp"])) as client:
        assert (await client.list_tools()).tools
        assert "no daemon is running" in await refusal(client, "list_pins")

        with Daemon("late", program=BIN).start() as daemon:
            assert (await answer(client, "cluster_health"))["node"]["id"] == daemon.ready.id


def status(url, token=None, padding="", **headers):
    headers |= {"Accept": "application/json, text/event-stream"} | ({"Authorization": f"Bearer {token}"} if token else {})
    return httpx2.post(url, headers=headers, json={"jsonrpc": "2.0", "id": "1" + padding, "method": "tools/list"}).status_code


async def guards():
    async with Client(stdio(*WRITE)) as client:
        await pages(client)
        await local_files(client)
        await schemas(client)
        await images(client)
        await versions(client)
    await late_daemon()
    async with Client(stdio("--allow-write", "--allow-folder", ".")) as client:
        for path in ("master/identity.key", "."):
            assert "repo" in await refusal(client, "add", local_path=path)
    async with Client(stdio()) as client:
        offered = (await client.list_tools()).tools
        assert offered and all(tool.annotations.read_only_hint for tool in offered)
        for tool in ("add", "pin", "unpin", "run_job", "cancel_job"):
            assert "--allow-write" in await refusal(client, tool)
    async with Client(http(READER)) as client:
        assert "scope" in await refusal(client, "add", text="x")
    assert [status(URL, token) for token in (None, "word", TOKEN[:-4] + "aaaa", READER)] == [401, 401, 401, 200]
    subprocess.run([BIN, "--repo", "master", "auth", "revoke", "reader"], check=True)
    assert status(URL, READER) == 401
    assert [status(OPEN_URL), status(OPEN_URL, Origin="http://page.test"), status(OPEN_URL, Host="page.test")] == [200, 403, 403]
    assert status(OPEN_URL, padding="x" * 4 * 2**20) == 413


asyncio.run({"tools": tools, "guards": guards}[sys.argv[1]]())
