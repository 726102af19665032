"""The error of a failed job: its input, the end of its log, and the command that repeats it."""

import re
import shlex

from ._form import name_some
from ._session import Json, Session
from .errors import TaskError

_PROGRAM = "ipfs-kit "
# Colours and cursor movements; titles and links; other escape sequences; remaining control characters.
_TERMINAL_CODES = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b\n]*(\x07|\x1b\\)|\x1b[ -/]*[0-~]|[\0-\x08\v\f\x0e-\x1f\x7f-\x9f]")


def job_error(session: Session, summary: str, job: Json) -> TaskError:
    """Explains the first failed task of the job, if it has one."""
    error = TaskError(_plain(summary), job)
    if not job["failed"]:
        return error

    task = job["failed"][0]
    error.files = _failed_files(task)
    error.log = task.get("log") or ""
    error.repeat = _with_flags(task["repeat"], session.command_flags()) if task.get("repeat") else None

    paragraphs = [str(error)]
    if error.files:
        paragraphs.append(f"Input: {name_some([name if name.isprintable() else repr(name) for name in error.files])}")
    if error.log:
        paragraphs.append(f"The end of its log:\n{error.log.rstrip()}")
    if error.repeat:
        with_token = ", with your token in IPFS_KIT_API_TOKEN" if session.has_token else ""
        paragraphs.append(f"To repeat it{with_token}:\n{error.repeat}")

    error.args = ("\n\n".join(paragraphs),)
    return error


def _plain(text: str) -> str:
    """Without colours, and with only the last frame of each progress bar."""
    lines = _TERMINAL_CODES.sub("", text).split("\n")
    return "\n".join(line.rstrip("\r").rpartition("\r")[2] for line in lines)


def _failed_files(task: Json) -> list[str]:
    """A task may have many files. With `each` the worker's error names the one that failed, and with `map` the output does."""
    error = task["error"]
    last_output = error.partition(": ")[2]
    named = [name for name in task["entries"] if f" on {name} " in error.removesuffix(last_output) or last_output.startswith(f"{name}: ")]
    return named or list(task["entries"])


def _with_flags(command: str, flags: list[str]) -> str:
    if not (flags and command.startswith(_PROGRAM)):
        return command
    return f"{_PROGRAM}{shlex.join(flags)} {command.removeprefix(_PROGRAM)}"
