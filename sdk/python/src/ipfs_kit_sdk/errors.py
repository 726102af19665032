"""Errors of requests. None is an `OSError`, which fsspec would take for an absent file."""

from typing import Any


class IPFSError(Exception):
    """The base of all others; by itself, damaged data or a failure of the node."""


class InvalidError(IPFSError):
    """The request is wrong, and a retry does not help."""


class DeniedError(IPFSError):
    """The token is absent, is not valid, or lacks the scope."""


class NotFoundError(IPFSError):
    """The item does not exist, or no peer supplied it in time."""


class ConflictError(IPFSError):
    """The request conflicts with the current state."""


class BusyError(IPFSError):
    """A limit is reached; a later retry may work."""


class OfflineError(IPFSError):
    """The node, a peer or the leader is unreachable, or the reply broke off."""


class TimedOutError(IPFSError):
    """The time limit has passed."""


class TaskError(IPFSError):
    """A task, or some tasks of a job, did not complete; or some tasks of a batch were not accepted."""

    def __init__(self, message: str, reply: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.reply = reply or {}
        self.files: list[str] = []
        """Of a job: the input of its first failed task."""
        self.log = ""
        """The end of that task's log, as plain text."""
        self.repeat: str | None = None
        """A shell command that runs that task's input again."""
