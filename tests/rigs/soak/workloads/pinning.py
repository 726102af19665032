"""A user of the Pinning Service API, with a quota."""

import functools
import time
from typing import Any

from ..content import Content, upload
from ..harness import DISK_BYTES, Failed, expect, require, until
from ..model import Hold
from .base import Action, Workload

MAX_REQUESTS = 4
QUOTA_BYTES = DISK_BYTES // 16


class Pinning(Workload):
    """Each request has a name of its own, by which it is found when the reply with its ID was lost."""

    def prepare(self) -> None:
        self.holds: dict[str, Hold] = {}
        account = {"name": "ann", "scopes": ["pinning"], "cluster": True, "max_bytes": QUOTA_BYTES}
        self.token = self.master().post("auth/tokens", account)["token"]

        self.over_quota = upload(self.cluster.leecher, {"large": self.random.randbytes(QUOTA_BYTES * 3 // 2)}, "pin=true")
        self.model.note_blocks(self.over_quota)

    def actions(self) -> list[Action]:
        actions = [self.add] if len(self.holds) < MAX_REQUESTS else []
        if len(self.holds) > 1:
            actions.append(self.remove)
        if self.replaceable():
            actions += [self.replace, self.replace_over_quota]
        return actions

    def replaceable(self) -> list[str]:
        return [name for name in self.holds if name not in self.model.doubtful]

    def add(self) -> None:
        with self.offered(self.any_files()) as content:
            self.request("", content)

    def replace(self) -> None:
        old = self.random.choice(self.replaceable())
        path = self.path_of(old)
        with self.offered(self.any_files()) as content:
            self.model.release(self.holds.pop(old))
            self.request(path, content)

    def replace_over_quota(self) -> None:
        """The replacement is refused or fails, and the old content stays promised throughout."""
        old = self.random.choice(self.replaceable())
        path = self.path_of(old)
        name = f"request-{next(self.numbers)}"

        def replace() -> None:
            try:
                self.call("POST", path, {"cid": self.over_quota.cid, "name": name})
            except Failed as error:
                if "INSUFFICIENT_FUNDS" not in str(error):
                    raise

        self.insist([old, name], replace, done_if=404)
        require("pinned" not in self.outcomes(name), f"{name} is pinned beyond the quota")
        self.delete(self.listed(name))

    def remove(self) -> None:
        name = self.random.choice(list(self.holds))
        self.model.release(self.holds.pop(name))
        self.delete(self.listed(name))

    def check(self) -> None:
        for name in self.holds:
            self.path_of(name)
        for request in self.listed():
            name = request["pin"]["name"]
            require(name in self.holds or name in self.model.doubtful, f"the removed {name} is listed")

    def remove_all(self) -> None:
        self.delete(self.listed())

    def call(self, method: str, path: str, body: Any = None) -> Any:
        return self.member().call(method, f"/pinning/pins{path}", body, self.token)

    def listed(self, name: str = "") -> list[Any]:
        query = "?status=queued,pinning,pinned,failed&limit=1000" + (f"&name={name}" if name else "")
        return until("the list of requests", lambda: self.call("GET", query))["results"]

    def path_of(self, name: str) -> str:
        pinned = [request for request in self.listed(name) if request["status"] == "pinned"]
        require(pinned, f"check 1: {self.holds[name]} is no longer listed as pinned")
        return f"/{pinned[0]['requestid']}"

    def request(self, path: str, content: Content) -> None:
        name = f"request-{next(self.numbers)}"
        asked_at = time.monotonic()
        self.insist([name, content.cid], lambda: self.call("POST", path, {"cid": content.cid, "name": name}), done_if=404)
        require("pinned" in self.outcomes(name), f"{name} is within the quota, but was not pinned")

        self.holds[name] = Hold(name, content.cid, content)
        self.promise(self.holds[name], asked_at)

    def outcomes(self, name: str) -> set[str]:
        """Waits for the end of the requests with this name: repetitions can have made several."""

        def ended() -> set[str]:
            states = {request["status"] for request in self.listed(name)}
            expect(states <= {"pinned", "failed"}, states)
            return states

        return until(f"the end of {name}", ended)

    def delete(self, requests: list[Any]) -> None:
        for request in requests:
            self.insist([], functools.partial(self.call, "DELETE", f"/{request['requestid']}"), done_if=404)
