"""Sends the local folders, files and programs that a job names."""

import json
import os
import subprocess
import sysconfig
import warnings
from pathlib import Path

from . import _daemon
from ._form import Form
from ._references import is_reference, is_stored
from ._session import Json, Request, Session
from .errors import InvalidError, OfflineError

Source = str | os.PathLike[str]


def _local_path(source: Source) -> Path | None:
    if not isinstance(source, str | os.PathLike):
        raise TypeError(f"a job takes a local path, a CID or a reference, not a {type(source).__name__}")
    if isinstance(source, str) and (is_stored(source) or not (source.startswith((".", "~")) or os.path.exists(source))):
        return None
    return Path(source).expanduser()


async def send_all(session: Session, job: Json, hidden: bool) -> Json:
    """Replaces the local paths of a job by CIDs."""

    async def step(kind: str) -> str:
        path = _local_path(kind) if "/" in kind else None
        return f"/ipfs/{await pack(session, path, job.get('parallel'))}" if path else kind

    # Programs first: the daemon keeps them for an hour, and other uploads for a minute.
    if "program" in job and (program := _local_path(job["program"])):
        job["program"] = await pack(session, program, job.get("parallel"))
    if "then" in job:
        job["then"] = [await step(kind) for kind in job["then"]]
    if "reduce" in job:
        job["reduce"] = await step(job["reduce"])

    if "over" in job:
        job["over"] = await send(session, job["over"], hidden)
    job["with"] = {name: await send(session, source, hidden) for name, source in job["with"].items()}
    return job


async def send(session: Session, source: Source, hidden: bool) -> str:
    """The input as the daemon takes it. A local one gets no pin, which would outlast the job."""
    if not (path := _local_path(source)):
        text = os.fspath(source)
        return text.replace("://", ":", 1) if is_reference(text) else text

    form = Form(path, hidden, as_data=True)
    query = {"pin": False, "roots-only": True, "for-push": True}
    added = await session.call(Request("POST /api/v0/add", query, form=form, repeatable=True))

    for warning in form.warnings():
        warnings.warn(f"{path}: {warning}", stacklevel=2)
    return str(added["Hash"])


async def pack(session: Session, program: Path, parallel: int | None, requirements: Path | None = None) -> str:
    """The CID of a program's bundle, which `ipfs-kit job pack` builds."""
    if not (binary := _daemon.find_program()):
        raise OfflineError("sending a program needs ipfs-kit on this machine, which was not found: set PATH or IPFS_KIT_BIN")

    command = [binary, "job", "pack", str(program.absolute()), "--format", "json"]
    if requirements:
        command += ["--requirements", str(requirements.absolute())]
    if parallel == 0:
        command += ["--this-node"]

    env = os.environ | await session.command_variables()
    # Finds the uv of a venv that is not activated.
    env["PATH"] = os.pathsep.join([*os.get_exec_path(), sysconfig.get_path("scripts")])
    packed = await session.io.offload(lambda: subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True))

    messages = packed.stderr.decode(errors="replace").strip()
    if packed.returncode:
        raise InvalidError(f"the program cannot be sent: {messages.removeprefix('error: ')}")
    if messages:
        warnings.warn(messages.removeprefix("note: "), stacklevel=2)
    return str(json.loads(packed.stdout)["cid"])
