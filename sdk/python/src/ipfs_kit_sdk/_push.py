"""The steps of a push: upload a local path, commit the version, and record it as the folder's."""

import os
from collections.abc import Sequence
from functools import partial
from itertools import accumulate
from pathlib import Path
from urllib.parse import quote

from . import _modes
from ._form import Form, hidden_files_warning
from ._ignore import IgnoreRules
from ._origin import STAGING, Origin
from ._session import Json, Request, Session
from .errors import ConflictError, DeniedError, InvalidError, NotFoundError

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

    rules = IgnoreRules(path, [*ignore, STAGING])
    form = Form(path, hidden, as_data=True, as_folder=True, is_ignored=rules.leaves_out)
    query: Json = {"pin": False, "roots-only": True, "for-push": True}
    if chunker := draft.get("chunker") or await _remembered_chunker(session, body):
        query["chunker"] = chunker
    added = await session.call(Request("POST /api/v0/add", query, form=form, repeatable=True))

    notes = [hidden_files_warning(form.left_out)] if form.left_out else []
    details: Json = {}
    if executables := _modes.executables(form.modes, notes):
        details["executables"] = executables
    if base and not force:
        details["based_on"] = base["id"]
        left_out = [*sorted(form.left_out), *sorted(form.ignored)]
        if checked := _first_paths(left_out):
            details["left_out"] = checked
        if len(checked) < len(left_out):
            notes.append(
                f"only {len(checked)} of {len(left_out)} hidden or ignored paths were checked, so this push may drop others"
                " that the previous version has; compare the two versions"
            )

    pushed = await commit(session, body | {"content": added["Hash"]}, details)
    is_unknown = origin is not None and (base is None or origin.may_be_of_another_folder())
    if is_unknown and not force and pushed["version"] > 1:
        notes.append("no pull or push of this name is recorded for this folder, so it was not checked for the changes of others")
    pushed.setdefault("warnings", []).extend(notes)
    if origin:
        await session.io.offload(partial(origin.save, pushed, is_pushed=True))
    return pushed


def _first_paths(paths: Sequence[str]) -> list[str]:
    """As many of these paths as fit into a push, encoded for it."""
    encoded = [quote(os.fsencode(path), safe=_modes.PLAIN) for path in paths[:MAX_LEFT_OUT]]
    return [path for path, total in zip(encoded, accumulate(map(len, encoded)), strict=True) if total <= MAX_LEFT_OUT_BYTES]


async def commit(session: Session, body: Json, details: Json) -> Json:
    """A daemon of an earlier release gets the push without the `details`, which it refuses."""
    try:
        return await session.call(Request("POST /api/v2/registry/push", body=body | {"version": body["version"] | details}, unlimited=True))
    except InvalidError as error:
        if not details or "unknown field" not in str(error):
            raise

    pushed = await commit(session, body, {})
    note = "the daemon is of an earlier release, which keeps no run bits, and does not check whether a push undoes the changes of others"
    pushed.setdefault("warnings", []).append(note)
    return pushed


async def _remembered_chunker(session: Session, body: Json) -> str | None:
    try:
        latest = await session.call(Request("GET /api/v2/registry/version", {"kind": body["kind"], "arg": body["version"]["name"]}))
    except NotFoundError, ConflictError, DeniedError:
        # The name is new or ambiguous, or the token may only write.
        return None
    chunker: str | None = latest.get("chunker")
    return chunker
