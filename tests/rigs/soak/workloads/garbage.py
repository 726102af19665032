"""Collects garbage amid the other workloads, but not after them: check 3 is about what the members reclaim by themselves."""

import time

from ..harness import Failed, Node, require, until
from .base import Action, Unacknowledged, Workload

# A member refuses to delete while another member's fault hides which blocks the pins need.
REFUSALS = ["nothing was removed, because", "only the leader knows"]


class Garbage(Workload):
    PAUSE = 3.0

    def actions(self) -> list[Action]:
        return [self.collect_on_leecher] * 4 + [self.collect_on_member] * 4 + [self.collect_everywhere]

    def collect_on_leecher(self) -> None:
        """Leaves the cluster with the only copies."""
        self.collect(self.cluster.leecher)

    def collect_on_member(self) -> None:
        self.collect(until("a member", self.member))

    def collect_everywhere(self) -> None:
        try:
            until("a master", self.master).post("cluster/gc", {})
        except Failed as error:
            # It fails while a member is away.
            raise Unacknowledged(error) from None

    def collect(self, node: Node) -> None:
        began = time.monotonic()
        try:
            errors = [line for line in node.lines("POST", "/api/v0/repo/gc?silent=true&stream-errors=true") if line.get("Error")]
        except Failed as error:
            errors = [error]

        is_refusal = any(text in str(errors) for text in REFUSALS)
        suspects = [node, *self.cluster.members] if is_refusal else [node]
        had_fault = any(suspect.recovered_at > began for suspect in suspects)
        require(not errors or had_fault, f"a garbage collection has failed on {node}, which had no fault: {errors}")
        if errors:
            raise Unacknowledged(errors)
