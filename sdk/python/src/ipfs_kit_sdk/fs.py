"""fsspec file systems: `ipfs://`, `ipns://`, `dataset://` and `model://` for reading, and the node's files tree as `mfs://`."""

import errno
import io
import os
import re
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from glob import has_magic
from itertools import takewhile
from pathlib import Path
from typing import IO, Any

from fsspec import AbstractFileSystem
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.implementations.local import LocalFileSystem

from . import _content, _durable, _modes
from ._blocking import IPFSClient
from ._checked import PIECE_BYTES, read_pieces
from ._files import Compressor, Reader, Writer
from ._form import Content, Form, ignored_files_warning
from ._ignore import IgnoreRules
from ._io import finish
from ._references import Resolver, is_reference
from ._session import Json, Request, words
from .errors import ConflictError, InvalidError, IPFSError, NotFoundError

__all__ = ["DatasetFileSystem", "IPFSFileSystem", "IPNSFileSystem", "MFSFileSystem", "ModelFileSystem"]

# A block or name that cannot be fetched is "not found" too. It must not pass for an absent file: Zarr would read zeros.
_OS_ERRORS = (
    (NotFoundError, "no entry named|file does not exist", errno.ENOENT),
    (InvalidError, "not a directory$", errno.ENOENT),
    (InvalidError, "is a directory, not a file|was not a file$", errno.EISDIR),
    (ConflictError, "file already exists", errno.EEXIST),
)
_CACHE_VARIABLES = {
    "memory_cache_size": "IPFS_KIT_CACHE_MEMORY_SIZE",
    "local_cache_size": "IPFS_KIT_CACHE_DISK_SIZE",
    "local_cache_path": "IPFS_KIT_CACHE_DISK_PATH",
}


def _os_error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)


@contextmanager
def _os_errors(path: str) -> Iterator[None]:
    try:
        yield
    except IPFSError as error:
        for kind, pattern, code in _OS_ERRORS:
            if isinstance(error, kind) and re.search(pattern, str(error)):
                raise _os_error(code, path) from error
        raise


def _folder_of_pattern(pattern: str | os.PathLike[str]) -> Path:
    """A local path as fsspec spells it, up to its first wildcard."""
    path = Path(LocalFileSystem._strip_protocol(pattern))
    return Path(*takewhile(lambda name: not has_magic(name), path.parts))


class _FileSystem(AbstractFileSystem):  # type: ignore[misc]
    def __init__(
        self,
        api_url: str | Sequence[str] | None = None,
        *,
        client: IPFSClient | None = None,
        socket_path: str | os.PathLike[str] | None = None,
        use_mmap: bool = False,
        cache_config: Mapping[str, object] | None = None,
        gateway_urls: Sequence[str] = (),
        **options: Any,
    ) -> None:
        """Takes a client, or the arguments of one. Caches and gateways are settings of a daemon that the client starts."""
        super().__init__()
        # Libraries pass these to every file system. Listings are not cached, and metrics are always on.
        for name in ("asynchronous", "loop", "use_listings_cache", "listings_expiry_time", "max_paths", "metrics_config"):
            options.pop(name, None)
        if socket_path:
            api_url = [f"unix:{os.fspath(socket_path)}", *words(api_url or [])]
        if unknown := (cache_config or {}).keys() - _CACHE_VARIABLES.keys():
            warnings.warn(f"cache_config ignores {', '.join(sorted(unknown))}; it takes {', '.join(_CACHE_VARIABLES)}", stacklevel=2)
        settings = {variable: str(value) for key, value in (cache_config or {}).items() if (variable := _CACHE_VARIABLES.get(key))}
        if gateway_urls:
            settings["IPFS_KIT_RETRIEVAL_GATEWAYS"] = ",".join(url.removesuffix("/ipfs/{cid}") for url in words(gateway_urls))
        if settings:
            options["settings"] = {**settings, **options.get("settings", {})}
        if client and (api_url or options):
            raise ValueError("pass a client or the arguments of one, not both")
        self.client = client or IPFSClient(api_url, **options)
        self.metrics = self.client._session.metrics
        self._use_mmap = use_mmap
        self._modes: dict[str, _modes.Modes] = {}

    def _source(self, path: str) -> str:
        """The path as the client takes it."""
        raise NotImplementedError

    def ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        info = self.info(path)
        entries = [info]
        if info["type"] == "directory":
            found = finish(_content.entries(self.client._session, info["cid"]))
            for entry in found:
                # Anyone can make such a folder, and a download of it would leave its destination.
                if entry["name"] in ("", ".", "..") or "/" in entry["name"] or os.sep in entry["name"]:
                    raise InvalidError(f"{path} has an entry named {entry['name']!r}, which is no file name")
            entries = [entry | {"name": f"{info['name'].rstrip('/')}/{entry['name']}"} for entry in found]
        return entries if detail else [entry["name"] for entry in entries]

    def _type(self, path: str) -> str | None:
        try:
            return str(self.info(path)["type"])
        except FileNotFoundError:
            return None

    # fsspec's own versions of these two take every failure for absence.
    def exists(self, path: str, **kwargs: Any) -> bool:
        return self._type(path) is not None

    def isfile(self, path: str) -> bool:
        return self._type(path) == "file"

    def ukey(self, path: str) -> str:
        return str(self.info(path)["cid"])

    def modified(self, path: str) -> datetime:
        """1970 below a CID, and the present for a path that can change, so that no cache takes new content for old."""
        name = self.info(path)["name"]
        is_immutable = self.protocol == "ipfs" and not is_reference(name)
        return datetime.fromtimestamp(0, UTC) if is_immutable else datetime.now(UTC)

    def find(self, path: str, maxdepth: int | None = None, withdirs: bool = False, detail: bool = False, **kwargs: Any) -> Any:
        found = super().find(path, maxdepth, withdirs, detail, **kwargs)
        written = str(path).rstrip("/")
        if not (withdirs and detail and written) or "://" in written:
            return found

        # This is pyarrow's call, which refuses names that do not begin with the path as it was written.
        root = self._strip_protocol(path)
        return {written + name.removeprefix(root): info for name, info in found.items()}

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        start = start or 0
        if start < 0 or (end is not None and end <= start):
            info = self.info(path)
            source = info["cid"]
            start, end, _ = slice(start, end).indices(info["size"])
        else:
            source = self._source(path)
        with _os_errors(path):
            return self.client.get(source, offset=start, length=None if end is None else max(0, end - start))

    def get_file(self, rpath: str, lpath: Any = None, callback: Any = DEFAULT_CALLBACK, outfile: Any = None, **kwargs: Any) -> None:
        """A local file appears, or is replaced, only when it is whole."""
        if outfile is not None or not isinstance(lpath, str | os.PathLike):
            super().get_file(rpath, lpath if outfile is None else outfile, callback, **kwargs)
        elif self.isdir(rpath):
            os.makedirs(lpath, exist_ok=True)
        else:
            Path(lpath).parent.mkdir(parents=True, exist_ok=True)
            with _durable.replacing(Path(lpath), self._mode(rpath)) as file:
                super().get_file(rpath, file, callback, **kwargs)

    def _mode(self, path: str) -> int:
        """The mode of a file's local copy: that which its version records, if the path names one."""
        if not (located := finish(self._locate(path))):
            return 0o666

        version, part = located
        if version["id"] not in self._modes:
            self._modes[version["id"]] = finish(_modes.of_version(self.client._session, version))
        return self._modes[version["id"]].of(part)

    async def _locate(self, path: str) -> tuple[Json, str] | None:
        return await Resolver().locate(self.client._session, self._strip_protocol(path))

    def _open(self, path: str, mode: str = "rb", **options: Any) -> Reader | Writer:
        if mode != "rb":
            return self._writer(path, mode, **options)
        info = self.info(path)
        if info["type"] == "directory":
            raise _os_error(errno.EISDIR, path)
        if info["type"] != "file":
            raise InvalidError(f"{path} is not a file; its type is {info['type']}")
        if self._use_mmap:
            options.setdefault("cache_type", "mmap")
        return Reader(self, info, **options)

    def _writer(self, path: str, mode: str, **options: Any) -> Writer:
        raise NotImplementedError


class _ReadOnly(_FileSystem):
    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return super()._strip_protocol(path).removeprefix(f"/{cls.protocol}/").lstrip("/")

    def _source(self, path: str) -> str:
        if not (name := self._strip_protocol(path)):
            raise _os_error(errno.ENOENT, path)
        return name if is_reference(name) else f"/{self.protocol}/{name}"

    def info(self, path: str, **kwargs: Any) -> Json:
        with _os_errors(path):
            stat = finish(_content.stat(self.client._session, self._source(path)))
        return {"name": self._strip_protocol(path), "cid": stat["cid"], "size": stat["size"] or 0, "type": stat["type"]}

    def _refuse(self, *args: Any, **kwargs: Any) -> Any:
        raise OSError(errno.EROFS, f"{self.protocol}:// cannot be changed; write to mfs://, whose info() has the CID")

    _writer = mkdir = makedirs = rmdir = rm = rm_file = cp_file = _refuse


class IPFSFileSystem(_ReadOnly):
    """`ipfs://CID/PATH`."""

    protocol = "ipfs"


class IPNSFileSystem(_ReadOnly):
    """`ipns://NAME/PATH`, for IPNS names and DNSLinks."""

    protocol = "ipns"


class _Versions(_ReadOnly):
    """Keeps each version that it has read, also through pickling. Instances are not shared, so a new one finds the latest."""

    cachable = False

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._resolver = Resolver()

    def __reduce__(self) -> tuple[Any, ...]:
        return *super().__reduce__(), {"_resolver": self._resolver}

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        stripped = super()._strip_protocol(path)
        return stripped if isinstance(path, list) else stripped.removeprefix(f"{cls.protocol}:")

    def _source(self, path: str) -> str:
        if not (name := self._strip_protocol(path)):
            raise _os_error(errno.ENOENT, path)
        # A version that is not found stays a `NotFoundError`, which says what the registry has.
        return finish(self._resolver.resolve(self.client._session, f"{self.protocol}:{name}"))

    async def _locate(self, path: str) -> tuple[Json, str] | None:
        return await self._resolver.locate(self.client._session, f"{self.protocol}:{self._strip_protocol(path)}")


class DatasetFileSystem(_Versions):
    """`dataset://NAME@VERSION/PATH`; without `@VERSION` the latest."""

    protocol = "dataset"


class ModelFileSystem(_Versions):
    """`model://NAME@VERSION/PATH`; without `@VERSION` the latest."""

    protocol = "model"


class MFSFileSystem(_FileSystem):
    """`mfs://PATH`: the files tree of the client's first node. Writing a file creates its folders."""

    protocol = "mfs"
    root_marker = "/"

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return "/" + super()._strip_protocol(path).lstrip("/")

    def _call(self, route: str, *paths: str, form: Form | None = None, repeatable: bool = False, **query: object) -> Json:
        query["arg"] = self._strip_protocol(list(paths))
        with _os_errors(paths[0]):
            return finish(self.client._session.call(Request(route, query, form=form, repeatable=repeatable, first_node=True)))

    def _source(self, path: str) -> str:
        return self.ukey(path)

    def info(self, path: str, **kwargs: Any) -> Json:
        stat = self._call("POST /api/v0/files/stat", path, repeatable=True)
        return {"name": self._strip_protocol(path), "cid": stat["Hash"], "size": stat["Size"], "type": stat["Type"]}

    def _require_absent(self, path: str) -> None:
        if self.exists(path):
            raise _os_error(errno.EEXIST, path)

    def _write(self, path: str, content: Content, mode: str) -> None:
        options: Json = {{"ab": "append", "xb": "exclusive"}.get(mode, "truncate"): True}
        self._call("POST /api/v0/files/write", path, form=Form(content), create=True, parents=True, **options)

    def _send(self, path: str, pieces: Iterable[bytes], mode: str) -> None:
        """Writes without a temporary file, unless a transaction has to defer the change."""
        mode = {"overwrite": "wb", "create": "xb", "append": "ab"}.get(mode, mode)
        if self._intrans:
            with self.open(path, mode) as file:
                file.writelines(pieces)
            return

        # Saves an upload that the daemon would refuse.
        if mode == "xb":
            self._require_absent(path)
        self._write(path, pieces, mode)

    def _writer(self, path: str, mode: str, **options: Any) -> Writer:
        if mode == "xb":
            self._require_absent(path)
        return Writer(self, path, mode, lambda file: self._write(path, file, mode), **options)

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: Json | None = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        # For text mode, fsspec calls this method again with the binary mode.
        if mode not in ("wb", "ab", "xb") or not (codec := get_compression(self._strip_protocol(path), compression)):
            return super().open(path, mode, block_size, cache_options, compression, **options)

        file = super().open(path, mode, block_size, cache_options, **options)
        return Compressor(file, compr[codec](file, mode=mode[0]))

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **kwargs: Any) -> None:
        self._send(path, iter(partial(io.BytesIO(value).read, PIECE_BYTES), b""), mode)

    def put(self, lpath: Any, rpath: Any, *args: Any, **kwargs: Any) -> None:
        """Obeys the ignore files in and below each folder that `lpath` names, or in which a pattern begins."""
        roots = map(_folder_of_pattern, [lpath] if isinstance(lpath, str | os.PathLike) else lpath)
        rules = {root: IgnoreRules(root) for root in roots}
        ignored: set[str] = set()

        def is_ignored(path: Path) -> bool:
            for root in filter(rules.__contains__, path.parents):
                if part := rules[root].ignored_part(path.relative_to(root).as_posix(), path.is_dir()):
                    ignored.add(part)
                    return True
            return False

        super().put(lpath, rpath, *args, is_ignored=is_ignored, **kwargs)
        if ignored:
            warnings.warn(ignored_files_warning(ignored), stacklevel=2)

    def put_file(
        self,
        lpath: str,
        rpath: str,
        callback: Any = DEFAULT_CALLBACK,
        mode: str = "overwrite",
        is_ignored: Callable[[Path], bool] | None = None,
        **kwargs: Any,
    ) -> None:
        def pieces(file: IO[bytes]) -> Iterator[bytes]:
            for piece in read_pieces(file):
                yield piece
                callback.relative_update(len(piece))

        if is_ignored and is_ignored(Path(lpath).absolute()):
            return
        if os.path.isdir(lpath):
            return self.makedirs(rpath, exist_ok=True)
        callback.set_size(os.path.getsize(lpath))
        with open(lpath, "rb") as file:
            self._send(rpath, pieces(file), mode)

    def mkdir(self, path: str, create_parents: bool = True, **kwargs: Any) -> None:
        self._require_absent(path)
        self._call("POST /api/v0/files/mkdir", path, parents=create_parents)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        if not exist_ok:
            self._require_absent(path)
        self._call("POST /api/v0/files/mkdir", path, parents=True, repeatable=True)

    def cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        source = self.info(path1)
        if source["name"] == self._strip_protocol(path2):
            # fsspec moves several files by copying them and removing the sources.
            raise _os_error(errno.EEXIST, path2)
        if source["type"] == "directory":
            return self.makedirs(path2, exist_ok=True)
        self._call("POST /api/v0/files/cp", path1, path2, parents=True, force=True)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        if isinstance(path1, list) or has_magic(str(path1)) or maxdepth is not None:
            super().mv(path1, path2, recursive=recursive, maxdepth=maxdepth, **kwargs)
        elif self._strip_protocol(path1) != self._strip_protocol(path2):
            if str(path2).endswith("/"):
                self.makedirs(path2, exist_ok=True)
            self._call("POST /api/v0/files/mv", path1, path2, parents=True)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        if not recursive or maxdepth is not None:
            super().rm(path, recursive=recursive, maxdepth=maxdepth)
            return
        for found in reversed(self.expand_path(path)):
            self._call("POST /api/v0/files/rm", found, recursive=True)

    def rm_file(self, path: str) -> None:
        if self.isdir(path):
            self._remove_empty_folder(path)
        else:
            self._call("POST /api/v0/files/rm", path, recursive=False)

    def _remove_empty_folder(self, path: str) -> None:
        options: Json = {"recursive": True, "only-empty": True}
        try:
            self._call("POST /api/v0/files/rm", path, **options)
        except IPFSError as refusal:
            if self.ls(path):
                raise _os_error(errno.ENOTEMPTY, path) from refusal
            raise

    def rmdir(self, path: str) -> None:
        if self.isfile(path):
            raise _os_error(errno.ENOTDIR, path)
        self.rm_file(path)
