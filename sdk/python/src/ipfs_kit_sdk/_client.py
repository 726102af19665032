"""Every call of the clients, as a coroutine."""

from __future__ import annotations

import json
import os
import tempfile
import warnings
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Self, TypedDict, Unpack

from . import _address, _content, _copies, _daemon, _records, _samples
from ._form import Content, Form
from ._io import AsyncIO, BlockingIO
from ._jobs import task_params
from ._map import MapCalls
from ._references import Resolver, is_reference
from ._registry import AsyncRegistry
from ._session import DEFAULT_REPO, PAUSES, Json, Request, Session, words
from ._tasks import TaskCalls
from .errors import InvalidError, NotFoundError, OfflineError, TaskError

if TYPE_CHECKING:
    import pyarrow as pa

MAX_RESULTS = 10_000


class PinOptions(TypedDict, total=False):
    replication_factor: int | None
    name: str | None
    labels: Mapping[str, str] | None
    expire_in: str | None


class Base:
    _io: ClassVar[type[AsyncIO | BlockingIO]]

    def __init__(
        self,
        api_url: str | Sequence[str] | None = None,
        *,
        token: str | Sequence[str] | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout: float = 60,
        repo: str | os.PathLike[str] | None = None,
        start: bool = True,
        config_path: str | os.PathLike[str] | None = None,
        settings: Mapping[str, str] | None = None,
    ) -> None:
        """Connects at the first call: to `api_url`, else to the daemon of `repo`, which with `start` is started if none runs.

        A daemon that is started gets the file `config_path`, and `settings` as environment variables.
        """
        env = os.environ.get
        if api_url is not None and repo is not None:
            raise ValueError("pass api_url or repo, not both")
        if api_url is not None and not api_url:
            raise ValueError("api_url names no node")
        if repo == "":
            raise ValueError("repo names no folder")
        if not 0 < timeout <= 86_400:
            raise ValueError("timeout is in seconds, above 0 and at most a day")
        if api_url is None and repo is None:
            api_url = env("IPFS_KIT_API_URL") or None
        nodes = [_address.parse(url) for url in ([api_url] if isinstance(api_url, str) else api_url or [])]
        folder = Path(os.path.expanduser(repo or env("IPFS_KIT_PATH") or DEFAULT_REPO)).absolute()
        io = self._io(os.fspath(ca_file) if ca_file else env("IPFS_KIT_API_CA_FILE"))
        settings = dict(settings or {}) | ({"IPFS_KIT_CONFIG": os.path.abspath(os.path.expanduser(config_path))} if config_path else {})
        if nodes:
            _daemon.warn_unused(settings)

        # The token of the variables belongs to the address that `repo` has overruled.
        tokens = _tokens("" if token is None and repo is not None and env("IPFS_KIT_API_URL") else token, nodes)
        self._session = Session(io, nodes or partial(_daemon.locate, folder, start, settings), tokens, timeout, None if nodes else folder)
        self._copy = partial(type(self), api_url, token=token, ca_file=ca_file, timeout=timeout, repo=repo and folder, start=start)

    def __call__(self, name: str, /, *args: Any, **kwargs: Any) -> Any:
        """A call by its name, or `PLUGIN.METHOD`."""
        if "." in name:
            name, args = "call_extension", (name, *args)
        if name.startswith("_"):
            raise AttributeError(f"there is no call {name!r}")
        return getattr(self, name)(*args, **kwargs)

    def __reduce__(self) -> tuple[Callable[[], Base], tuple[()]]:
        return self._copy, ()


def _tokens(given: str | Sequence[str] | None, nodes: list[_address.Address]) -> str | dict[_address.Address, str]:
    if given is not None and not isinstance(given, str):
        if not nodes or len(given) != len(nodes):
            raise ValueError("a list of tokens needs one for each address of api_url")
        return dict(zip(nodes, map(_checked, given), strict=True))
    if given is not None:
        return _checked(given)

    token = os.environ.get("IPFS_KIT_API_TOKEN", "")
    if not token and (file := os.environ.get("IPFS_KIT_API_TOKEN_FILE")):
        # PowerShell redirects output as UTF-16, and some editors add a byte order mark.
        saved = Path(file).read_bytes()
        token = saved.decode(json.detect_encoding(saved), errors="replace")
    return _checked(token)


def _checked(token: str) -> str:
    token = token.strip()
    if not (token.isascii() and token.isprintable()):
        raise ValueError("a token is one line of ASCII, as 'ipfs-kit auth create' prints it")
    return token


def _given(body: Mapping[str, object]) -> Json:
    return {key: value for key, value in body.items() if value is not None}


class AsyncIPFSClient(Base, MapCalls):
    """A client of one or several nodes, for one asyncio event loop."""

    _io = AsyncIO

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections."""
        await TaskCalls.of(self._session).close()
        await self._session.io.close()

    async def status(self) -> Json:
        """The node's `id`, `role` and figures."""
        return await self._session.call(Request("GET /status"))

    # Content

    async def add(self, content: Content, *, pin: bool = True, hidden: bool = False, cid_version: int | None = None) -> Json:
        """Stores bytes, a file, a folder or a stream, and returns `{"cid": …}`. A `str` is a path."""
        form = Form(content, hidden)
        query = {"pin": pin, "cid-version": cid_version, "roots-only": True}
        reply = await self._session.call(Request("POST /api/v0/add", query, form=form, repeatable=form.repeatable))

        for warning in form.warnings():
            warnings.warn(warning, stacklevel=2)
        return {"cid": reply["Hash"]}

    async def get(self, path: str, *, offset: int = 0, length: int | None = None) -> bytes:
        """The bytes of a file, or a range of them."""
        return await _content.read(self._session, path, offset, length)

    read = get

    def stream(self, path: str, *, offset: int = 0, length: int | None = None) -> AsyncGenerator[bytes]:
        """As `get`, piece by piece. A broken transfer resumes where it stopped."""
        return _content.stream(self._session, path, offset, length)

    @asynccontextmanager
    async def open(self, path: str) -> AsyncGenerator[_content.AsyncFile]:
        """A seekable file for reading."""
        stat = await self._stat_file(path)
        yield _content.AsyncFile(self._session, stat["cid"], stat["size"])

    async def _stat_file(self, path: str) -> Json:
        stat = await _content.stat(self._session, path)
        if stat["type"] != "file":
            raise InvalidError(f"{path} is not a file; its type is {stat['type']}")
        return stat

    async def ls(self, path: str) -> list[Json]:
        """`name`, `cid`, `size` and `type` of a folder's entries, or of a file itself."""
        stat = await _content.stat(self._session, path)
        if stat["type"] == "directory":
            return await _content.entries(self._session, stat["cid"])
        return [{"name": path.rpartition("/")[2], "cid": stat["cid"], "size": stat["size"] or 0, "type": stat["type"]}]

    async def read_folder(self, path: str) -> AsyncGenerator[tuple[str, bytes]]:
        """The path and the bytes of each file below a folder, sorted by path."""
        root = (await _content.stat(self._session, path))["cid"]
        files = await _samples.listing(self._session, root)

        if _samples.has_replaced_names(files):
            async with aclosing(_samples.read_archive(self._session, root)) as archived:
                async for file in archived:
                    yield file
            return

        for group in _samples.groups(files):
            for (name, _, _), data in zip(group, await _samples.read(self._session, root, group), strict=True):
                yield name, data

    async def exists(self, path: str, *, timeout: float = 5) -> bool:
        """Whether the node has the path's first block, or finds it in time."""
        try:
            await _content.stat(self._session, path, min(timeout, self._session.timeout))
        except NotFoundError:
            return False
        return True

    async def pin(self, path: str, *, name: str | None = None) -> Json:
        """Fetches content and keeps it on the node."""
        path = await Resolver().resolve(self._session, path)
        return await self._session.call(Request("POST /api/v0/pin/add", {"arg": path, "name": name}, repeatable=True, unlimited=True))

    async def unpin(self, path: str) -> Json:
        """Removes a pin of the node."""
        path = await Resolver().resolve(self._session, path)
        return await self._session.call(Request("POST /api/v0/pin/rm", {"arg": path, "explain": True}))

    async def list_pins(self) -> Json:
        """`Name` and `Type` of the node's recursive pins, by CID."""
        reply = await self._session.call(Request("GET /api/v0/pin/ls", {"type": "recursive", "names": True}))
        return reply.get("Keys") or {}

    # Names and peers

    async def publish(self, path: str, *, key: str = "self", lifetime: str | None = None, ttl: str | None = None) -> Json:
        """Points the IPNS name of one of the first node's keys to a path; the reply has it as `Name`."""
        path = await Resolver().resolve(self._session, path)
        query = {"arg": path, "key": key, "lifetime": lifetime, "ttl": ttl}
        return await self._session.call(Request("POST /api/v0/name/publish", query, first_node=True))

    async def resolve(self, name: str) -> Json:
        """`Path` of an IPNS name or a DNSLink."""
        return await self._session.call(Request("GET /api/v0/name/resolve", {"arg": name}))

    async def connect(self, address: str) -> Json:
        """Connects the node to the peer at a multiaddress."""
        return await self._session.call(Request("POST /api/v0/swarm/connect", {"arg": address}))

    async def peers(self) -> Json:
        """The connected peers, as `Peers`."""
        reply = await self._session.call(Request("GET /api/v0/swarm/peers"))
        return {"Peers": reply["Peers"] or []}

    # Cluster

    async def cluster_add(self, content: Content, *, hidden: bool = False, wait: bool = True, **options: Unpack[PinOptions]) -> Json:
        """`add`, then `cluster_pin`, and waits for the copies. The node keeps its own pin, which protects the content until then."""
        added = await self.add(content, hidden=hidden)
        await self.cluster_pin(added["cid"], **options)

        if wait:
            await _copies.wait_for(self._session, added["cid"])
        return added

    async def cluster_pin(
        self,
        path: str,
        *,
        replication_factor: int | None = None,
        name: str | None = None,
        labels: Mapping[str, str] | None = None,
        expire_in: str | None = None,
    ) -> Json:
        """Pins in the cluster, and never renames, shortens or weakens a pin. Copies follow; `cluster_status` can wait for them."""
        cid = await self._root(path)
        body = {"cids": [cid], "copies": replication_factor, "name": name, "labels": labels and dict(labels), "expire_in": expire_in}
        return await self._change_pins(Request("POST /api/v2/cluster/pins", body=_given(body), repeatable=True))

    async def cluster_pin_update(
        self,
        path: str,
        *,
        name: str | None = None,
        rename: str | None = None,
        replication_factor: int | None = None,
        labels: Mapping[str, str] | None = None,
        expire_in: str | None = None,
    ) -> Json:
        """Changes your pin of a path, or the one with that `name`. `expire_in` may be "never"."""
        body: Json = {"from": await self._root(path), "name": name, "rename": rename, "copies": replication_factor}
        body |= {"labels": labels and dict(labels), "expire_in": expire_in}
        return await self._change_pins(Request("POST /api/v2/cluster/pins/update", body=_given(body)))

    async def cluster_unpin(self, path: str, *, name: str | None = None, all: bool = False) -> Json:
        """Removes your pin of a path, the one with that `name`, or `all`. If only others pin it, it raises `ConflictError`."""
        body = {"cids": [await self._root(path)], "name": name, "all": all or None}
        return await self._change_pins(Request("POST /api/v2/cluster/pins/rm", body=_given(body)))

    async def _root(self, path: str) -> str:
        return (await _content.stat(self._session, path))["cid"] if "/" in path or is_reference(path) else path

    async def _change_pins(self, request: Request) -> Json:
        reply = await self._session.call(request)
        for note in reply.get("notes", ()):
            warnings.warn(note, stacklevel=2)
        return reply

    def cluster_pins(self, *, name: str | None = None, labels: Mapping[str, str] | None = None) -> AsyncGenerator[Json]:
        """The cluster's pins that have the name, or begin as `PREFIX*`, and all the labels."""
        query = {"details": True, "name": name, "label": [f"{key}={value}" for key, value in (labels or {}).items()]}
        return self._session.pages(Request("GET /api/v2/cluster/pins", query), "pins")

    async def cluster_status(self, cid: str | None = None, *, wait: float = 0) -> Json:
        """The cluster's health; or the copies of a pin, after up to `wait` seconds for as many as the live members can keep."""
        if cid is None:
            if wait:
                warnings.warn("wait is ignored without a cid: it waits for the copies of a pin", stacklevel=2)
            return await self._session.call(Request("GET /api/v2/cluster/status"))
        return await _copies.status(self._session, cid, wait)

    async def cluster_peers(self) -> list[Json]:
        """The masters and workers."""
        return list((await self._session.call(Request("GET /api/v2/cluster/peers")))["items"])

    async def cluster_state(self) -> dict[str, pa.Table]:
        """The Arrow tables `members`, `resources`, `tasks` and `pins`, read one after another."""
        from . import _tables

        # A task that changes its state meanwhile is listed twice.
        pages = self._session.pages(Request("GET /api/v2/tasks", {"state": "all"}), "tasks")
        tasks = list({task["id"]: task async for task in pages}.values())
        return _tables.state(
            members=await self.cluster_peers(),
            resources=(await self._session.call(Request("GET /api/v2/cluster/resources")))["members"],
            tasks=tasks,
            pins=[pin async for pin in self._session.pages(Request("GET /api/v0/cluster/status"), "pins")],
        )

    # Tasks

    async def submit_task(
        self,
        kind: str,
        input: str | None = None,
        *,
        params: Mapping[str, object] | None = None,
        args: object = None,
        needs: Sequence[str] = (),
        priority: int = 0,
        direct: bool = False,
    ) -> Json:
        """Returns the task, with its `id`, once a master has accepted it.

        `args` is any JSON value of up to 16 KiB. With `direct`, the node sends the task to a master instead of publishing it.
        """
        task = {"kind": kind, "input": input, "params": task_params(params, needs), "args": args, "priority": priority}
        return await TaskCalls.of(self._session).submit(task, direct)

    async def submit_tasks(self, tasks: Sequence[Mapping[str, Any]], *, direct: bool = False) -> list[Json]:
        """Submits up to 1,000 tasks, each with the arguments of `submit_task` as keys, and returns them in order.

        Unless all are accepted it raises `TaskError`, whose `reply["tasks"]` also has those that were.
        """
        orders = [dict(task) for task in tasks]
        for order in orders:
            order["params"] = task_params(order.get("params"), order.pop("needs", ()))

        body = {"tasks": orders, "direct": direct, "timeout_ms": round(self._session.timeout * 1000)}
        reply = await self._session.call(Request("POST /api/v2/tasks/batch", body=body))
        if failed := [task for task in reply["tasks"] if task["error_kind"]]:
            raise TaskError(f"{len(failed)} of {len(orders)} tasks were not accepted, the first with: {failed[0]['error']}", reply)
        return list(reply["tasks"])

    async def task_status(self, id: str) -> Json:
        """The task as it is now."""
        return await self._session.call(Request("GET /api/v2/tasks/status", {"id": id}))

    async def wait_task(self, id: str, *, timeout: float = 86_400) -> Json:
        """The completed task, with its `value` and the CID `result`. Any other end raises `TaskError`."""
        task = await TaskCalls.of(self._session).wait(id, timeout)
        if task["state"] != "completed":
            raise TaskError(f"task {id} did not complete: {task['error'] or task['state']}", task)
        return task

    async def cancel_task(self, id: str) -> Json:
        """Ends a task and its processes."""
        return await self._session.call(Request("POST /api/v2/tasks/cancel", body={"id": id}))

    async def tasks(self, state: str | None = None) -> AsyncGenerator[Json]:
        """The tasks in a state, or "all"; by default those that have not ended."""
        # The pages go through the states in turn, so a task that advances meanwhile comes again.
        unfinished: set[str] = set()
        async for task in self._session.pages(Request("GET /api/v2/tasks", {"state": state}), "tasks"):
            if task["id"] in unfinished:
                continue
            if task["state"] in ("pending", "assigned", "running"):
                unfinished.add(task["id"])
            yield task

    # Datasets and models

    @property
    def datasets(self) -> AsyncRegistry:
        return AsyncRegistry(self._session, "dataset")

    @property
    def models(self) -> AsyncRegistry:
        return AsyncRegistry(self._session, "model")

    # Plugins

    async def list_plugins(self) -> list[Json]:
        """The plugins of the first node, with `name`, `enabled`, `state` and `methods`."""
        return list((await self._session.call(Request("GET /api/v2/plugins", first_node=True)))["plugins"])

    async def enable_plugin(self, name: str) -> Json:
        """Starts a plugin."""
        return await self._session.call(Request("POST /api/v2/plugins/enable", body={"name": name}, first_node=True, unlimited=True))

    async def disable_plugin(self, name: str) -> Json:
        """Stops a plugin."""
        return await self._session.call(Request("POST /api/v2/plugins/disable", body={"name": name}, first_node=True))

    async def call_extension(self, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Calls `PLUGIN.METHOD` with JSON values, and returns its result."""
        name, _, method = method.partition(".")
        body = {"name": name, "method": method, "args": args, "kwargs": kwargs}
        return (await self._session.call(Request("POST /api/v2/plugins/call", body=body, first_node=True, unlimited=True)))["result"]

    # Metadata

    async def add_record(self, record: Mapping[str, Any], *, replace: bool = False) -> Json:
        """Sets these keys in the node's record about `record["cid"]`; `replace` removes the others. Unknown keys become properties."""
        reply = await self._session.call(Request("POST /api/v2/meta", body={"records": [_records.record(record)], "replace": replace}))
        return dict(reply["records"][0])

    async def get_records(self, cid: str) -> list[Json]:
        """The records of all nodes about a CID."""
        return list((await self._session.call(Request("GET /api/v2/meta", {"arg": cid})))["records"])

    async def remove_record(self, cid: str) -> None:
        """Removes the node's record about a CID."""
        await self._session.call(Request("POST /api/v2/meta/rm", body={"cids": [cid]}))

    async def query(self, conditions: _records.Conditions = "", *, order: str | None = None, limit: int | None = None) -> pa.Table:
        """The records that match a text of `meta query`, or all `(field, operator, value)` of a list."""
        from . import _tables

        if not conditions and order is None and limit is None:
            return _tables.records([record async for record in self._all_records()])
        if limit is not None and limit > MAX_RESULTS:
            raise InvalidError(f"limit is at most {MAX_RESULTS}; query() without arguments gives all records")
        query = {"q": _records.query(conditions), "order": order, "limit": MAX_RESULTS if limit is None else limit}
        records = (await self._session.call(Request("GET /api/v2/meta/query", query)))["records"]
        if limit is None and len(records) == MAX_RESULTS:
            raise InvalidError(f"{MAX_RESULTS} or more records match: pass a limit, or filter the table of query() without arguments")
        return _tables.records(records)

    def _all_records(self) -> AsyncGenerator[Json]:
        # Pages are in a node's own order of storage, so they cannot continue on another.
        return self._session.pages(Request("GET /api/v2/meta/all", first_node=True), "records")

    async def find_content_locations(self, cid: str) -> Json:
        """The known copies of a CID, as `locations`."""
        return await self._session.call(Request("GET /api/v2/meta/locations", {"arg": cid}))

    async def sync_metadata_index(self) -> Json:
        """Compares the records with other members now."""
        return await self._session.call(Request("POST /api/v2/meta/sync", body={}, repeatable=True, unlimited=True))

    async def publish_metadata_index(self) -> Json:
        """Adds all records as a file that `meta import` reads, and returns `{"dag_cid": …}`."""
        with tempfile.TemporaryFile() as file:
            async for record in self._all_records():
                file.write(json.dumps(record).encode() + b"\n")
            file.seek(0)
            return {"dag_cid": (await self.add(file))["cid"]}

    # Events

    async def events(self, topics: Sequence[str] = (), *, after: str | None = None, heartbeats: bool = False) -> AsyncGenerator[Json]:
        """Follows events from the first iteration on, and reconnects. An event of the type `missed` reports a gap."""
        while True:
            query = {"format": "lines", "topics": ",".join(words(topics)) or None, "after": after}
            connected = False
            try:
                async with aclosing(self._session.lines(Request("GET /api/v2/events", query, unlimited=True))) as events:
                    async for event in events:
                        connected, after = True, event["id"]
                        if heartbeats or event["type"] != "heartbeat":
                            yield event
            except OfflineError:
                if not connected:
                    raise
            await self._session.io.sleep(PAUSES[1])
