"""Cluster pins of several owners, often of the same roots."""

import dataclasses
import time
from typing import Any

from ..content import Content, raw_cid, upload
from ..harness import COPIES, WORKERS, expect, require, until
from ..model import Hold
from .base import Action, Unacknowledged, Workload

OWNERS = [None, "legal", "web"]
MAX_PINS = 8
# One of them goes to a master.
MANY_COPIES = WORKERS + 1


@dataclasses.dataclass
class Pin:
    owner: str | None
    name: str | None
    hold: Hold
    has_second_name: bool = False


class Pins(Workload):
    PAUSE = 1.0

    def prepare(self) -> None:
        self.pins: list[Pin] = []
        # No owner pins a CID twice, so that a late removal cannot hit a later pin.
        self.used: set[tuple[str | None, str]] = set()

    def actions(self) -> list[Action]:
        actions = [self.add, self.add, self.add_on_member] if len(self.pins) < MAX_PINS else []
        if len(self.pins) > 2:
            actions += [self.remove, self.pin_briefly]
        if self.changeable():
            actions += [self.change_copies, self.update, self.withdraw_update]
        if any(pin.name for pin in self.changeable()):
            actions.append(self.name_briefly)
        return actions

    def changeable(self) -> list[Pin]:
        """The pins whose change no late call can undo, and that their CID names."""
        return [pin for pin in self.pins if pin.hold.root not in self.model.doubtful and not pin.has_second_name]

    def add(self) -> None:
        with self.offered(self.any_files()) as content:
            owners = [owner for owner in OWNERS if (owner, content.cid) not in self.used]
            if not owners:
                raise Unacknowledged(f"every owner has pinned {content.cid} before")

            owner = self.random.choice(owners)
            name = self.random.choice([None, "release", "report"])
            copies = self.random.choice([None, 2, MANY_COPIES])
            self.put(content.cid, owner=owner, name=name, copies=copies)
            self.keep(owner, name, content, copies or COPIES)

    def add_on_member(self) -> None:
        """Uploads to a member, which has to reclaim the upload if the copies go to others."""
        node = until("a member", self.member)

        def add() -> None:
            nonlocal node
            # An upload that is never pinned through its node would rightly stay there.
            if node.is_retired:
                node = self.member()
            upload(node, content.files)
            node.post("cluster/pins", {"cids": [content.cid]})

        with self.offered(self.new_files()) as content:
            self.insist([content.cid], add)
            self.keep(None, None, content, COPIES)

    def change_copies(self) -> None:
        pin = self.random.choice(self.changeable())
        copies = MANY_COPIES if pin.hold.copies == 2 else 2
        self.promise_copies(pin, 2)
        body = {**self.choice(pin), "copies": copies}
        self.insist([pin.hold.root], lambda: self.member().post("cluster/pins/update", body))
        self.promise_copies(pin, copies)

    def update(self) -> None:
        pin = self.random.choice(self.changeable())
        with self.offered(self.new_files()) as content:
            self.forget(pin)
            self.move(pin, content.cid)
            self.keep(pin.owner, pin.name, content, pin.hold.copies)

        def is_committed() -> None:
            entries = self.member().get(f"cluster/pins/status?cid={content.cid}")["entries"]
            expect(not any(entry["replaces"] for entry in entries if entry["owner"] == pin.owner), entries)

        # Until then, removing the new pin withdraws the update, and rightly brings the old one back.
        until(f"the end of the update to {content.cid}", is_committed)

    def withdraw_update(self) -> None:
        """Updates to content that no node has, and takes that back. The old content stays promised throughout."""
        pin = self.random.choice(self.changeable())
        unavailable = raw_cid(self.random.randbytes(32))
        self.move(pin, unavailable)
        self.delete(pin.owner, unavailable)

    def pin_briefly(self) -> None:
        """Another owner's brief pin with one copy must not weaken the hold of any workload."""
        hold = self.random.choice(list(self.model.holds))
        self.put(hold.root, owner="ci", copies=1, expire_in="2s")

    def name_briefly(self) -> None:
        """A second name that expires must not end the pin."""
        pin = self.random.choice([pin for pin in self.changeable() if pin.name])
        pin.has_second_name = True
        self.put(pin.hold.root, owner=pin.owner, name="preview", expire_in="2s")

    def remove(self) -> None:
        pin = self.random.choice(self.pins)
        self.forget(pin)
        self.delete(pin.owner, pin.hold.root)

    def check(self) -> None:
        kept = {(pin.owner, pin.hold.root) for pin in self.pins}
        listed = self.listed()
        require(kept <= listed, f"check 1: pins are not listed: {kept - listed}")
        for owner, cid in listed - kept:
            require(cid in self.model.doubtful, f"the removed pin {cid} of {owner} is listed")

    def remove_all(self) -> None:
        for owner, cid in self.listed():
            self.delete(owner, cid)

    def listed(self) -> set[tuple[str | None, str]]:
        def read() -> set[tuple[str | None, str]]:
            # The list names only one owner of each root.
            node = self.member()
            statuses = [node.get(f"cluster/pins/status?cid={cid}") for cid in node.get("cluster/pins")["cids"]]
            return {(entry["owner"], entry["cid"]) for status in statuses for entry in status["entries"]}

        return until("the list of pins", read) & self.used

    def put(self, cid: str, **options: Any) -> None:
        self.insist([cid], lambda: self.member().post("cluster/pins", {"cids": [cid], **options}))

    def choice(self, pin: Pin) -> dict[str, Any]:
        """Names a pin for an update, since another member may have made it."""
        return {"from": pin.hold.root, "owner": pin.owner, "name": pin.name or ""}

    def move(self, pin: Pin, cid: str) -> None:
        self.used.add((pin.owner, cid))
        body = {**self.choice(pin), "to": cid}
        self.insist([pin.hold.root, cid], lambda: self.member().post("cluster/pins/update", body), done_if=404)

    def delete(self, owner: str | None, cid: str) -> None:
        # A late removal removes nothing more.
        body = {"cids": [cid], "owner": owner, "all": True}
        self.insist([], lambda: self.member().post("cluster/pins/rm", body), done_if=404)

    def keep(self, owner: str | None, name: str | None, content: Content, copies: int) -> None:
        """Waits for the copies of a new pin, as `cluster pin add --wait` does."""

        def is_copied() -> None:
            status = self.member().get(f"cluster/pins/status?cid={content.cid}&wait_ms=5000")
            expect(status["complete"] >= copies, status)

        asked_at = time.monotonic()
        until(f"the first copies of {content.cid}", is_copied)

        hold = Hold(f"the pin {name!r} of {owner or 'the user'}", content.cid, content, copies)
        self.promise(hold, asked_at)
        self.pins.append(Pin(owner, name, hold))
        self.used.add((owner, content.cid))

    def promise_copies(self, pin: Pin, copies: int) -> None:
        old = pin.hold
        pin.hold = dataclasses.replace(old, copies=copies)
        self.model.promise(pin.hold)
        self.model.release(old)

    def forget(self, pin: Pin) -> None:
        self.pins.remove(pin)
        self.model.release(pin.hold)
