"""The blocking client: the calls of the asynchronous one, run over blocking sockets."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, BinaryIO, Concatenate, Self, cast

from ._client import AsyncIPFSClient, Base
from ._io import BlockingIO, finish
from ._registry import AsyncRegistry
from ._session import Json

if TYPE_CHECKING:
    from .fs import IPFSFileSystem
    from .loader import IPFSDataLoader


def _call[**P, T](method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    @wraps(method)
    def call(self: IPFSClient | Registry, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return finish(method(self._calls, *args, **kwargs))

    return call


def _iterate[**P, T](
    method: Callable[Concatenate[AsyncIPFSClient, P], AsyncGenerator[T]],
) -> Callable[Concatenate[IPFSClient, P], Generator[T]]:
    @wraps(method)
    def iterate(self: IPFSClient, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T]:
        items = method(self._calls, *args, **kwargs)
        try:
            while True:
                yield finish(items.asend(None))
        except StopAsyncIteration:
            return
        finally:
            finish(items.aclose())

    return iterate


class Registry:
    """Named versions. A reference is `NAME` for the latest, `NAME@NUMBER`, `NAME@ALIAS` or `NAME@ID`."""

    def __init__(self, calls: AsyncRegistry) -> None:
        self._calls = calls

    push = _call(AsyncRegistry.push)
    get = _call(AsyncRegistry.get)
    pull = _call(AsyncRegistry.pull)
    ls = _call(AsyncRegistry.ls)
    log = _call(AsyncRegistry.log)
    tag = _call(AsyncRegistry.tag)
    diff = _call(AsyncRegistry.diff)
    rm = _call(AsyncRegistry.rm)
    removed = _call(AsyncRegistry.removed)
    restore = _call(AsyncRegistry.restore)


class IPFSClient(Base):
    """A client of one or several nodes. Threads may share it, and it survives a fork and pickling."""

    _io = BlockingIO

    @cached_property
    def _calls(self) -> AsyncIPFSClient:
        calls = object.__new__(AsyncIPFSClient)
        calls._session = self._session
        return calls

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    @property
    def role(self) -> str | None:
        """The node's role in its cluster."""
        return cast(str | None, self.status()["role"])

    @property
    def config(self) -> Json:
        """The node's `role`, and this client's `api_url` and `timeouts`."""
        return {"role": self.role, "api_url": str(self._session._current), "timeouts": {"api": self._session.timeout}}

    @property
    def datasets(self) -> Registry:
        return Registry(self._calls.datasets)

    @property
    def models(self) -> Registry:
        return Registry(self._calls.models)

    def get_data_loader(self, **options: Any) -> IPFSDataLoader:
        """An `IPFSDataLoader` over this client."""
        from .loader import IPFSDataLoader

        return IPFSDataLoader(self, **options)

    def get_filesystem(self) -> IPFSFileSystem:
        """The file system of `ipfs://` over this client."""
        from .fs import IPFSFileSystem

        return IPFSFileSystem(client=self, skip_instance_cache=True)

    def open(self, path: str) -> BinaryIO:
        """A seekable file for reading."""
        return cast(BinaryIO, self.get_filesystem().open(finish(self._calls._stat_file(path))["cid"]))

    close = _call(AsyncIPFSClient.close)
    status = _call(AsyncIPFSClient.status)
    add = _call(AsyncIPFSClient.add)
    get = _call(AsyncIPFSClient.get)
    read = _call(AsyncIPFSClient.read)
    stream = _iterate(AsyncIPFSClient.stream)
    ls = _call(AsyncIPFSClient.ls)
    read_folder = _iterate(AsyncIPFSClient.read_folder)
    exists = _call(AsyncIPFSClient.exists)
    pin = _call(AsyncIPFSClient.pin)
    unpin = _call(AsyncIPFSClient.unpin)
    list_pins = _call(AsyncIPFSClient.list_pins)
    publish = _call(AsyncIPFSClient.publish)
    resolve = _call(AsyncIPFSClient.resolve)
    connect = _call(AsyncIPFSClient.connect)
    peers = _call(AsyncIPFSClient.peers)
    cluster_add = _call(AsyncIPFSClient.cluster_add)
    cluster_pin = _call(AsyncIPFSClient.cluster_pin)
    cluster_pin_update = _call(AsyncIPFSClient.cluster_pin_update)
    cluster_pins = _iterate(AsyncIPFSClient.cluster_pins)
    cluster_unpin = _call(AsyncIPFSClient.cluster_unpin)
    cluster_status = _call(AsyncIPFSClient.cluster_status)
    cluster_peers = _call(AsyncIPFSClient.cluster_peers)
    cluster_state = _call(AsyncIPFSClient.cluster_state)
    submit_task = _call(AsyncIPFSClient.submit_task)
    submit_tasks = _call(AsyncIPFSClient.submit_tasks)
    task_status = _call(AsyncIPFSClient.task_status)
    wait_task = _call(AsyncIPFSClient.wait_task)
    cancel_task = _call(AsyncIPFSClient.cancel_task)
    tasks = _iterate(AsyncIPFSClient.tasks)
    map = _call(AsyncIPFSClient.map)
    run_job = _call(AsyncIPFSClient.run_job)
    submit_job = _call(AsyncIPFSClient.submit_job)
    job_status = _call(AsyncIPFSClient.job_status)
    wait_job = _call(AsyncIPFSClient.wait_job)
    cancel_job = _call(AsyncIPFSClient.cancel_job)
    retry_job = _call(AsyncIPFSClient.retry_job)
    remove_job = _call(AsyncIPFSClient.remove_job)
    jobs = _iterate(AsyncIPFSClient.jobs)
    job_tasks = _iterate(AsyncIPFSClient.job_tasks)
    job_logs = _iterate(AsyncIPFSClient.job_logs)
    list_plugins = _call(AsyncIPFSClient.list_plugins)
    enable_plugin = _call(AsyncIPFSClient.enable_plugin)
    disable_plugin = _call(AsyncIPFSClient.disable_plugin)
    call_extension = _call(AsyncIPFSClient.call_extension)
    add_record = _call(AsyncIPFSClient.add_record)
    get_records = _call(AsyncIPFSClient.get_records)
    remove_record = _call(AsyncIPFSClient.remove_record)
    query = _call(AsyncIPFSClient.query)
    find_content_locations = _call(AsyncIPFSClient.find_content_locations)
    sync_metadata_index = _call(AsyncIPFSClient.sync_metadata_index)
    publish_metadata_index = _call(AsyncIPFSClient.publish_metadata_index)
    events = _iterate(AsyncIPFSClient.events)
