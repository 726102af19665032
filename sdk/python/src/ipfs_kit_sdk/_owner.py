"""Proves to a local daemon that the caller can write into its repo, as `ipfs-kit job run` does."""

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ._session import Request, Session

SECRET_BYTES = 16


@asynccontextmanager
async def owner_proof(session: Session) -> AsyncIterator[str | None]:
    """The parameter `owner` for one job. With `None`, the setting `tasks.program_authors` decides."""
    if session.own_repo is None:
        yield None
        return

    # The first call starts the daemon, which creates the repo.
    await session.call(Request("GET /health"))

    secret = secrets.token_hex(SECRET_BYTES)
    file = session.own_repo / f"owner-{secret}"
    try:
        file.touch(0o600, exist_ok=False)
    except OSError:
        is_owner = False
    else:
        is_owner = True

    try:
        yield secret if is_owner else None
    finally:
        # The daemon removes it when the request arrives.
        if is_owner:
            file.unlink(missing_ok=True)
