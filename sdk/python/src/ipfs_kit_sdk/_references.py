"""Resolves `dataset:NAME[@VERSION][/PATH]` and the same with `model:`."""

import re
import warnings

from ._session import Json, Request, Session
from .errors import NotFoundError

_PREFIX = re.compile(r"(dataset|model):(?://)?")
_CONTENT_PATH = re.compile(r"/ip[fn]s/|ip[fn]s://|(Qm\w{44}|baf[a-z2-7]{50,})(/|$)")


def is_reference(text: str) -> bool:
    return bool(_PREFIX.match(text))


def is_stored(text: str) -> bool:
    """Whether a text has the form of a reference, a CID or a content path."""
    return is_reference(text) or bool(_CONTENT_PATH.match(text))


def warned(reply: Json) -> Json:
    for warning in reply.get("warnings", ()):
        warnings.warn(warning, stacklevel=2)
    return reply


class Resolver:
    """Keeps the versions that it has found, so that a push or a moved alias does not mix the files of two."""

    def __init__(self) -> None:
        self._names: dict[str, set[str]] = {}
        self._versions: dict[tuple[str, str], Json] = {}

    async def resolve(self, session: Session, text: str) -> str:
        """`CID/PATH` of a reference; any other text as it is."""
        if not (located := await self.locate(session, text)):
            return text
        version, path = located
        return f"{version['cid']}{path}"

    async def locate(self, session: Session, text: str) -> tuple[Json, str] | None:
        """The version of a reference, and the path after it."""
        if not (prefix := _PREFIX.match(text)):
            return None

        kind = prefix[1]
        rest = text[prefix.end() :].rstrip("/")
        reference = await self._without_path(session, kind, rest)
        if (kind, reference) not in self._versions:
            version = await session.call(Request("GET /api/v2/registry/version", {"kind": kind, "arg": reference}))
            self._versions.setdefault((kind, reference), warned(version))
        return self._versions[kind, reference], rest.removeprefix(reference)

    async def _without_path(self, session: Session, kind: str, text: str) -> str:
        if "/" not in text.partition("@")[0]:
            return text.partition("/")[0]

        if not (reference := self._longest_known(kind, text)):
            listed = await session.call(Request("GET /api/v2/registry", {"kind": kind}))
            self._names[kind] = {version["name"] for version in listed["versions"]}
            reference = self._longest_known(kind, text)
        if not reference:
            raise NotFoundError(f"{text!r} does not begin with the name of a {kind}; `ipfs-kit {kind} ls` lists them")
        return reference

    def _longest_known(self, kind: str, text: str) -> str | None:
        """A name may have slashes too, so the longest one that exists is meant."""
        while text:
            name, _, version = text.partition("@")
            if name in self._names.get(kind, ()) and "/" not in version:
                return text
            text = text.rpartition("/")[0]
        return None
