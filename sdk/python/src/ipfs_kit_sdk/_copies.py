"""Waits for the copies of a cluster pin."""

import math
import time
import warnings

from ._session import Json, Request, Session
from .errors import IPFSError

# The daemon needs several seconds of one request to be sure that no further member can hold a copy.
REQUEST_SECONDS = 45


async def status(session: Session, cid: str, wait: float) -> Json:
    """The pin's status once it is `copied`, or after `wait` seconds."""
    deadline = time.monotonic() + wait
    while True:
        seconds = min(REQUEST_SECONDS, max(0, deadline - time.monotonic()))
        query = {"cid": cid, "wait_ms": math.ceil(seconds * 1000) or None}
        reply = await session.call(Request("GET /api/v2/cluster/pins/status", query, unlimited=seconds > session.timeout))

        if wait and reply["copied"] and reply["complete"] < reply["target"]:
            warnings.warn(f"{_count(reply)}, because a holder is down or no other member can hold one", stacklevel=2)
        if reply["copied"] or time.monotonic() >= deadline:
            return reply


async def wait_for(session: Session, cid: str) -> None:
    """Waits for as long as copies are being made."""
    was_idle = False
    while not (reply := await status(session, cid, REQUEST_SECONDS))["copied"]:
        # Twice in a row means that the leader has found no substitute.
        is_idle = not any(copy["state"] in ("queued", "copying") for copy in reply["copies"])
        if is_idle and was_idle:
            reason = next((copy["reason"] for copy in reply["copies"] if copy["state"] == "failed"), None) or "too few members are alive"
            raise IPFSError(f"{_count(reply)}: {reason}; the pin stays until cluster_unpin")
        was_idle = is_idle


def _count(reply: Json) -> str:
    return f"{reply['cid']} has only {reply['complete']} of {reply['target']} copies"
