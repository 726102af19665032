"""Compares the cluster with the model.

1. Everything acknowledged reads back byte for byte, from the members said to hold it. Each block of a spread pin has its copies.
2. The health is not ok for long while that is untrue.
3. After everything is removed, the disks are nearly empty again and the buckets have no packs, without a garbage collection.
"""

import contextlib
import functools
import time
from typing import Any

from .blocks import holders_by_block, holders_of_rarest
from .harness import COPIES, DISK_BYTES, MASTERS, Cluster, Failed, Node, NotYet, expect, history, require, until
from .model import Hold, Model

# Seconds for which a status may lag behind the truth. The cluster needs three to notice a silent member.
MAX_LAG = 30
NEARLY_EMPTY_BYTES = DISK_BYTES // 64
BYTES_PER_TASK = 1024
# Of the spread pin: the two nodes that are cut, and the block that other folders have too.
BLOCKS_WITH_MORE_COPIES = 3
# openraft logs this as an error when the leader changes during a change of membership. The next leader makes the change.
LEADER_HAS_CHANGED = "step error: has to forward request to"


def stores(node: Node, hold: Hold) -> bool | None:
    """Whether all of it reads back from the node's own disk or tier; None if the node does not answer."""
    if not node.is_running:
        return None

    try:
        hold.content.read_from(node)
        if hold.root != hold.content.cid:
            node.request("POST", f"/api/v0/block/get?arg={hold.root}&offline=true", None, {})
    except Failed as error:
        return False if error.status else None
    return True


def possible_holders(nodes: list[Node], hold: Hold) -> set[Node]:
    """Enough of the nodes that store it, or the rarest block of a spread pin, or do not answer."""
    if hold.spread_blocks:
        return holders_of_rarest(nodes, hold.spread_blocks)

    holders = set()
    # A copy that moves can evade one pass.
    for node in nodes * 2:
        if len(holders) < COPIES and stores(node, hold) is not False:
            holders.add(node)
    return holders


def disk_bytes(node: Node) -> int:
    try:
        return sum(file.stat().st_size for file in (node.repo / "blocks").glob("*.seg"))
    except FileNotFoundError as error:
        raise NotYet(f"{node} compacts its segments") from error


class Checks:
    def __init__(self, cluster: Cluster, model: Model):
        self.cluster = cluster
        self.model = model
        # For each hold, the untrue statements of its last audit, and when each was first seen.
        self.untruths: dict[Hold, dict[str, float]] = {}
        self.audits = 0
        self.attempted_audits = 0
        self.completed_audits = 0

    def status(self, hold: Hold) -> Any:
        """The status of a hold's copies. No other hold may have removed the root or lowered its target."""
        try:
            status = self.cluster.leecher.get(f"cluster/pins/status?cid={hold.root}")
        except Failed as error:
            require(error.status != 404 or hold not in self.model.holds, f"check 1: the cluster no longer pins {hold}")
            raise

        is_weakened = status["target"] < hold.copies and hold in self.model.holds
        require(not is_weakened, f"check 1: {hold} was promised {hold.copies} copies, but its target is {status['target']}")
        return status

    def said_to_hold(self, status: Any) -> list[Node]:
        peers = [copy["peer"] for copy in status["copies"] if copy["state"] == "pinned"]
        return [node for node in self.cluster.nodes if node.peer in peers]

    def acknowledged(self, hold: Hold, asked_at: float) -> None:
        """Success means safe: the copies exist at the reply. A member that had a fault since the call may have had one."""
        nodes = [node for node in self.cluster.nodes if node is not self.cluster.leecher]
        holders = possible_holders([node for node in nodes if node.recovered_at <= asked_at and not node.is_retired], hold)
        holders |= {node for node in nodes if node.recovered_at > asked_at}
        require(len(holders) >= COPIES, f"check 1: {hold} was acknowledged while only {list(holders)} stored it")

    def copies_are_back(self, holds: list[Hold]) -> None:
        """Once a replacement has settled, the next disk may go."""
        for hold in holds:
            holders = possible_holders(self.cluster.members, hold)
            is_safe = len(holders) >= COPIES or hold not in self.model.holds
            require(is_safe, f"check 2: a new member has settled while only {list(holders)} stored {hold}")

    def audit_next(self) -> None:
        """Checks 1 and 2 amid the faults: audits the next hold, and those about which the cluster was last wrong."""
        holds = list(self.model.holds)
        earlier = self.untruths
        self.untruths = {}
        self.audits += 1

        for index, hold in enumerate(holds):
            if index == self.audits % len(holds) or earlier.get(hold):
                self.attempted_audits += 1
                with contextlib.suppress(Failed):
                    self.audit(hold, earlier.get(hold, {}))
                    self.completed_audits += 1

    def audit(self, hold: Hold, earlier: dict[str, float]) -> None:
        began = time.monotonic()
        usable, untruths = self.audit_parts(hold) if hold.spread_blocks else self.audit_copies(hold)
        if usable < hold.copies and self.cluster.leecher.get("cluster/status")["healthy"]:
            untruths.append(f"check 2: the health is ok, but {hold} has fewer than {hold.copies} copies")

        self.untruths[hold] = {untruth: earlier.get(untruth, time.monotonic()) for untruth in untruths}
        for untruth, since in self.untruths[hold].items():
            history.info("suspected: %s", untruth)
            require(began - since < MAX_LAG or hold not in self.model.holds, f"{untruth}, for over {MAX_LAG} s")

    def audit_copies(self, hold: Hold) -> tuple[int, list[str]]:
        """The number of usable copies, and what is untrue in the status."""
        said = self.said_to_hold(self.status(hold))
        lacking = [node for node in said if node.is_retired or stores(node, hold) is False]
        untruths = [f"check 1: {node} is said to hold {hold}, but cannot read it" for node in lacking]
        return sum(node.is_reachable and node not in lacking for node in said), untruths

    def audit_parts(self, hold: Hold) -> tuple[int, list[str]]:
        """The same for a spread pin."""
        said = self.status(hold)["complete"]
        reachable = [node for node in self.cluster.nodes if node.is_reachable and node is not self.cluster.leecher]
        usable = len(holders_of_rarest(reachable, hold.spread_blocks))
        return usable, [f"check 1: a block of {hold} has fewer copies than its status says"] if usable < said else []

    def outage_is_noticed(self, absent: Node) -> None:
        """Check 2 while a member is away. One that is cut off must not call the cluster healthy either."""

        def has_noticed(witness: Node) -> None:
            try:
                expect(not witness.get("cluster/status")["healthy"], f"{witness} says that the health is ok")
            except Failed:
                # Only the absent member has a reason not to answer.
                if witness is not absent:
                    raise

        for witness in (self.cluster.master(), absent):
            if witness.is_running:
                until(f"check 2: a warning while {absent} is away", functools.partial(has_noticed, witness), MAX_LAG)

    def settle(self) -> None:
        """Waits until the cluster is whole and every hold has its copies, so that it has to survive the next fault."""
        until("a whole cluster", self.is_whole)
        for hold in list(self.model.holds):
            until(f"check 1: {hold.copies} copies of {hold}", functools.partial(self.has_copies, hold))

        for node in self.cluster.nodes:
            node.recovered_at = min(node.recovered_at, time.monotonic())

    def is_whole(self) -> None:
        status = self.cluster.leecher.get("cluster/status")
        members = status["members"]
        expect(status["healthy"], status["warnings"])
        expect({member["peer"] for member in members} == {node.peer for node in self.cluster.members}, members)
        expect(all(member["state"] == "alive" for member in members), members)
        expect(sum(member["voter"] for member in members) == MASTERS, members)

    def has_copies(self, hold: Hold) -> None:
        if hold not in self.model.holds:
            return

        status = self.status(hold)
        said = self.said_to_hold(status)
        expect(len(said) >= hold.copies, status)
        if hold.spread_blocks:
            holders = min(holders_by_block(self.cluster.members, hold.spread_blocks).values(), key=len)
            expect(len(holders) >= hold.copies, f"one of its blocks is only on {holders}")
        else:
            for node in said:
                expect(stores(node, hold), f"{node} is said to hold it, but cannot read it")

    def has_no_spare_copies(self, hold: Hold) -> None:
        """Once the clients rest, a root has exactly the copies of its largest hold, and moved copies have left the old disk."""
        status = self.status(hold)
        expect(status["complete"] == status["target"], status)
        if hold.content.cid in self.model.doubtful:
            return

        wanted = max(other.copies for other in self.model.holds if other.root == hold.root)
        expect(status["target"] == wanted, f"its holds ask for {wanted} copies: {status}")

        if hold.spread_blocks:
            holders_of_blocks = holders_by_block(self.cluster.members, hold.spread_blocks).values()
            spare = [nodes for nodes in holders_of_blocks if len(nodes) > wanted]
            expect(len(spare) <= BLOCKS_WITH_MORE_COPIES, f"{len(spare)} blocks have spare copies: {spare[:8]}")
        # Small content is the result of tasks, which their workers keep too.
        elif hold.content.full_blocks():
            sharing = [other for other in self.model.holds if other.content.cid == hold.content.cid]
            holders = {node for other in sharing for node in self.said_to_hold(self.status(other))}
            for node in set(self.cluster.members) - holders:
                expect(stores(node, hold) is False, f"{node} still stores it, beside {holders}")

    def has_no_pins(self) -> None:
        pins = self.cluster.leecher.get("cluster/pins?details=true")["pins"]
        expect(not pins, f"{len(pins)} are left, such as {pins[:3]}")

    def is_nearly_empty(self, node: Node) -> None:
        stored = [line["Ref"] for line in node.lines("POST", "/api/v0/refs/local")]
        left = {cid: self.model.blocks[cid] for cid in stored if cid in self.model.blocks}
        expect(not left, f"it has {len(left)} blocks of removed folders, such as {list(left.items())[:3]}")

        used = disk_bytes(node)
        allowed = NEARLY_EMPTY_BYTES + BYTES_PER_TASK * self.model.tasks
        expect(used <= allowed, f"its {len(stored)} blocks take {used} bytes, more than {allowed}")

    def daemons_run(self) -> None:
        for node in self.cluster.nodes:
            process = node.process
            if process and process.poll() is not None:
                require(not node.is_running or process is not node.process, f"{node} has exited by itself with {process.returncode}")

    def logs_are_clean(self) -> None:
        for node in self.cluster.nodes:
            for line in node.log.read_text().splitlines():
                is_error = " ERROR " in line and LEADER_HAS_CHANGED not in line
                require(not is_error and "panicked" not in line, f"{node} has logged: {line}")
