"""The blocking client: the calls of the asynchronous one, run over blocking sockets."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, BinaryIO, Concatenate, ParamSpec, Self, TypeVar, cast

from ._client import AsyncIPFSClient, Base
from ._io import BlockingIO, finish

if TYPE_CHECKING:
    from .fs import IPFSFileSystem

P = ParamSpec("P")
T = TypeVar("T")


def _call(method: Callable[Concatenate[AsyncIPFSClient, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[IPFSClient, P], T]:
    @wraps(method)
    def call(self: IPFSClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return finish(method(self._calls, *args, **kwargs))

    return call


def _iterate(
    method: Callable[Concatenate[AsyncIPFSClient, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[IPFSClient, P], Generator[T, None, None]]:
    @wraps(method)
    def iterate(self: IPFSClient, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        items = method(self._calls, *args, **kwargs)
        try:
            while True:
                yield finish(items.asend(None))
        except StopAsyncIteration:
            return
        finally:
            finish(items.aclose())

    return iterate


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
    cluster_unpin = _call(AsyncIPFSClient.cluster_unpin)
    cluster_status = _call(AsyncIPFSClient.cluster_status)
    cluster_peers = _call(AsyncIPFSClient.cluster_peers)
    cluster_state = _call(AsyncIPFSClient.cluster_state)
    submit_task = _call(AsyncIPFSClient.submit_task)
    task_status = _call(AsyncIPFSClient.task_status)
    wait_task = _call(AsyncIPFSClient.wait_task)
    cancel_task = _call(AsyncIPFSClient.cancel_task)
    tasks = _iterate(AsyncIPFSClient.tasks)
    run_job = _call(AsyncIPFSClient.run_job)
    add_record = _call(AsyncIPFSClient.add_record)
    get_records = _call(AsyncIPFSClient.get_records)
    remove_record = _call(AsyncIPFSClient.remove_record)
    query = _call(AsyncIPFSClient.query)
    find_content_locations = _call(AsyncIPFSClient.find_content_locations)
    sync_metadata_index = _call(AsyncIPFSClient.sync_metadata_index)
    publish_metadata_index = _call(AsyncIPFSClient.publish_metadata_index)
    events = _iterate(AsyncIPFSClient.events)
