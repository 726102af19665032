"""The versions that a local folder was pulled from or pushed as. The command line keeps the same files."""

import hashlib
import json
import os
import tempfile
import warnings
from pathlib import Path

from ._session import Json
from .errors import IPFSError

# While a folder has this one, an update by the command line is unfinished.
STAGING = ".ipfs-kit-update.part"


def cache_folder() -> Path:
    named = os.environ.get("XDG_CACHE_HOME", "")
    return Path(named if os.path.isabs(named) else "~/.cache", "ipfs_kit").expanduser()


class Origin:
    def __init__(self, folder: Path, *, is_new: bool = False) -> None:
        """With `is_new`, the folder's earlier content is gone."""
        path = os.fsencode(folder.resolve())
        self._inode = folder.stat().st_ino
        self._file = cache_folder() / "origins" / hashlib.sha256(path).hexdigest()
        self._stored: Json = {"folder": path.decode(errors="replace"), "last": "", "versions": {}}
        if is_new or not os.path.exists(self._file):
            return

        try:
            stored = json.loads(self._file.read_bytes())
            self._stored |= {"versions": dict(stored["versions"]), "inode": stored["inode"]}
        except (ValueError, TypeError, KeyError) as error:
            raise IPFSError(f"{self._file}: this record of the version in {folder} is damaged ({error}); delete it") from None

    def of(self, name: str) -> Json | None:
        """The last version of `KIND:NAME` that the folder had."""
        base: Json | None = self._stored["versions"].get(name)
        return base

    def may_be_of_another_folder(self) -> bool:
        """Whether another folder may have taken this path since the last pull or push."""
        return self._stored.get("inode") != self._inode

    def save(self, version: Json, *, path: str = "", is_pushed: bool = False) -> None:
        name = version["reference"].partition("@")[0]
        base = {key: version[key] for key in ("reference", "id", "cid")}
        base |= {"path": path, "has_executables": version["has_executables"], "is_pushed": is_pushed, "is_replaced": False}
        self._stored |= {"last": name, "inode": self._inode}
        self._stored["versions"][name] = base

        try:
            self._write()
        except OSError as error:
            warnings.warn(
                f"failed to record the folder's version, which its next push needs to notice the pushes of others: {error};"
                " set XDG_CACHE_HOME to a writable folder",
                stacklevel=2,
            )

    def _write(self) -> None:
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile("w", dir=self._file.parent, delete=False) as temporary:
            json.dump(self._stored, temporary)
            temporary.flush()
            os.fsync(temporary.fileno())
        os.replace(temporary.name, self._file)
