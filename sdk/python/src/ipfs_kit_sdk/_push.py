"""The steps of a push: upload a local path, commit the version, and record it as the folder's."""

import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from pathlib import Path
from urllib.parse import quote

from . import _content, _modes
from ._form import Form, hidden_files_warning
from ._origin import STAGING, Origin
from ._session import Json, Request, Session
from .errors import ConflictError, DeniedError, InvalidError, NotFoundError, OfflineError

MAX_LEFT_OUT = 1000
MAX_LEFT_OUT_BYTES = 48 << 10


async def local_path(session: Session, body: Json, path: Path, *, hidden: bool, ignore: Sequence[str], force: bool) -> Json:
    """Pushes `path` with the rest of the request in `body`."""
    draft = body["version"]
    origin = Origin(path) if path.is_dir() else None
    base = origin.of(f"{body['kind']}:{draft['name']}") if origin else None
    if not force and (path / STAGING).exists():
        raise ConflictError(f"a pull into {path} is unfinished; repeat that pull, or pass force=True")
    if not force and base and base["path"]:
        raise ConflictError(f"{path} has only {base['path']} of {base['reference']}; pull the whole version, or pass force=True")

    form = Form(path, hidden, as_data=True, as_version=True, ignore=[*ignore, STAGING])
    query: Json = {"pin": False, "roots-only": True, "for-push": True}
    latest = await _latest_known(session, {"kind": body["kind"], "arg": draft["name"]})
    if chunker := draft["chunker"] or latest.get("chunker"):
        query["chunker"] = chunker
    added = await session.call(Request("POST /api/v0/add", query, form=form, repeatable=True))

    notes = [hidden_files_warning(form.left_out)] if form.left_out else []
    details = _modes.for_manifest(form.modes, notes)
    # Without a known base, a file that the folder lacks may be a colleague's.
    is_unchecked = origin is not None and not force and (base is None or origin.may_be_of_another_folder())
    if is_unchecked:
        details["keep_files"] = True
    if base and not force:
        details |= {"based_on": base["id"]} | await _left_out_check(session, latest, [*sorted(form.left_out), *sorted(form.ignored)])

    pushed = await commit(session, body | {"content": added["Hash"], "version": draft | details})
    if is_unchecked and pushed["version"] > 1:
        notes.append("no pull or push of this name is recorded for this folder, so it was not checked for changes of others to its files")
    pushed["warnings"] += notes
    if origin:
        await session.io.offload(partial(origin.save, pushed, is_pushed=True))
    return pushed


async def _left_out_check(session: Session, latest: Json, paths: list[str]) -> Json:
    """The part of a push that has it refused if it would drop one of these hidden or ignored paths."""
    if latest and len(_first_paths(paths)) < len(paths):
        paths = await _paths_in(session, latest["cid"], paths)

    checked = _first_paths(paths)
    # If not all paths are checked, no file may be missing.
    return {"left_out": checked} | ({"keep_files": True} if len(checked) < len(paths) else {})


async def _paths_in(session: Session, root: str, paths: list[str]) -> list[str]:
    """Those of the paths that the folder `root` has, or that cannot be looked up by a text."""
    by_folder: dict[str, list[str]] = {}
    for path in paths:
        by_folder.setdefault(path.rpartition("/")[0], []).append(path)

    found = []
    for folder, wanted in by_folder.items():
        if not folder.isprintable():
            found += wanted
            continue

        with suppress(NotFoundError, InvalidError):
            names = {_modes.unescape(entry["name"]) for entry in await _content.describe(session, f"{root}/{folder}", "links")}
            found += [path for path in wanted if path.rpartition("/")[2] in names]
    return found


def _first_paths(paths: Sequence[str]) -> list[str]:
    """As many of these paths as fit into a push, encoded for it."""
    encoded = [quote(os.fsencode(path), safe=_modes.PLAIN) for path in paths[:MAX_LEFT_OUT]]
    return [path for path, total in zip(encoded, accumulate(map(len, encoded)), strict=True) if total <= MAX_LEFT_OUT_BYTES]


async def commit(session: Session, body: Json) -> Json:
    return await session.call(Request("POST /api/v2/registry/push", body=body, unlimited=True))


async def _latest_known(session: Session, query: Json) -> Json:
    """Empty if the name is new or ambiguous, or the token may only write."""
    try:
        try:
            return await session.call(Request("GET /api/v2/registry/version", query))
        except OfflineError:
            # The leader may be back when the upload has ended.
            return next(iter((await session.call(Request("GET /api/v2/registry/log", query)))["versions"]), {})
    except NotFoundError, ConflictError, DeniedError:
        return {}
