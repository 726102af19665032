"""Versions of a dataset and of a model, with an alias each."""

import dataclasses
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ..content import Files
from ..harness import COPIES, expect, require, until
from ..model import Hold, Register
from .base import Action, Workload
from .pins import MANY_COPIES

NAME = "soak"
ALIAS = "production"
KINDS = ["dataset", "model"]
# Datasets follow the cluster's setting.
OWN_COPIES = {"model": MANY_COPIES}
MAX_VERSIONS = 5


@dataclasses.dataclass
class Version:
    kind: str
    number: int
    # Each push has its own. The repetition of a push can make a second version with it.
    message: str
    hold: Hold


class Versions(Workload):
    def prepare(self) -> None:
        self.versions: list[Version] = []
        # Every number that was ever given, with the ID of its version.
        self.given: dict[tuple[str, int], str] = {}
        # The message of the version that the alias names.
        self.aliases = {kind: Register() for kind in KINDS}

    def actions(self) -> list[Action]:
        actions = [self.push_with_alias, self.push_two_at_once] if len(self.versions) < MAX_VERSIONS else []
        if self.versions:
            actions += [self.tag, self.annotate]
        if len(self.versions) >= MAX_VERSIONS - 1:
            actions += [self.remove, self.remove]
        return actions

    def push_with_alias(self) -> None:
        version = self.push(self.random.choice(KINDS), self.any_files(), [ALIAS])
        self.note_alias(version)

    def push_two_at_once(self) -> None:
        kind = self.random.choice(KINDS)
        with ThreadPoolExecutor(thread_name_prefix="versions") as pool:
            for push in [pool.submit(self.push, kind, self.any_files(), []) for _ in range(2)]:
                push.result()

    def tag(self) -> None:
        version = self.random.choice(self.versions)
        body = {"kind": version.kind, "reference": f"{NAME}@{version.number}", "alias": ALIAS}
        self.insist([version.message], lambda: self.member().post("registry/tag", body))
        self.note_alias(version)

    def annotate(self) -> None:
        """A user's metadata record about a version must not change it."""
        version = self.random.choice(self.versions)
        self.insist([], lambda: self.member().post("meta", {"records": [{"cid": version.hold.root, "tags": ["reviewed"]}]}))
        self.compare(version.kind)

    def remove(self) -> None:
        version = self.random.choice([version for version in self.versions if version.message != self.aliases[version.kind].acknowledged])
        self.versions.remove(version)
        self.model.release(version.hold)

        # A late call may have moved the alias here, and it goes with its version.
        if self.aliases[version.kind].allows(version.message):
            self.aliases[version.kind].doubtful.add(None)
        for listed in self.listed(version.kind):
            if listed["message"] == version.message:
                self.delete(version.kind, reference=f"{NAME}@{listed['version']}")

    def check(self) -> None:
        for kind in self.pushed_kinds():
            self.compare(kind)

    def remove_all(self) -> None:
        for kind in self.pushed_kinds():
            self.delete(kind, reference=NAME, all=True)

    def pushed_kinds(self) -> set[str]:
        return {version.kind for version in self.versions}

    def push(self, kind: str, files: Files, aliases: list[str]) -> Version:
        message = f"push-{next(self.numbers)}"
        with self.offered(files) as content:
            asked_at = time.monotonic()
            draft = {"name": NAME, "message": message, "aliases": aliases, "copies": OWN_COPIES.get(kind)}
            body = {"kind": kind, "content": content.cid, "version": draft}
            pushed = self.insist([message, content.cid], lambda: self.member().post("registry/push", body))
            self.note_number(kind, pushed)

            hold = Hold(pushed["reference"], pushed["id"], content, OWN_COPIES.get(kind, COPIES))
            # A push that says that it lacks copies has not promised them yet.
            if pushed.get("warnings"):
                until(f"the first copies of {hold}", lambda: expect(self.checks.status(hold)["complete"] >= hold.copies, pushed))
            self.promise(hold, asked_at)

        version = Version(kind, pushed["version"], message, hold)
        self.versions.append(version)
        return version

    def delete(self, kind: str, **what: Any) -> None:
        self.insist([], lambda: self.member().post("registry/rm", {"kind": kind, "force": True, **what}), done_if=404)

    def note_number(self, kind: str, version: Any) -> None:
        first = self.given.setdefault((kind, version["version"]), version["id"])
        require(first == version["id"], f"check 1: {version['reference']} names both {first} and {version['id']}")

    def note_alias(self, version: Version) -> None:
        self.aliases[version.kind].write(version.message, version.message in self.model.doubtful)
        self.compare(version.kind)

    def listed(self, kind: str) -> list[Any]:
        def read() -> list[Any]:
            log = self.member().get(f"registry/log?kind={kind}&arg={NAME}")
            expect(not log.get("stale"), "the member has reached no leader")
            return log["versions"]

        return until(f"the versions of the {kind}", read)

    def compare(self, kind: str) -> None:
        """Any member that does not call its reply stale knows every acknowledged change."""
        listed = self.listed(kind)
        kept = {version.hold.root for version in self.versions if version.kind == kind}
        missing = kept - {version["id"] for version in listed}
        require(not missing, f"check 1: versions of the {kind} are not listed: {missing}")

        for version in listed:
            self.note_number(kind, version)
            require(version["id"] in kept or version["message"] in self.model.doubtful, f"the removed {version['reference']} is listed")

        alias = self.aliases[kind]
        named = next((version["message"] for version in listed if ALIAS in version["aliases"]), None)
        require(alias.allows(named), f"check 1: the alias of the {kind} names {named}, not {alias.acknowledged}")
