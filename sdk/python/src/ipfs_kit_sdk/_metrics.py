"""Counts a client's requests, and says what would make them faster."""

from dataclasses import asdict, dataclass
from typing import Any

from ._address import Address

# Fewer requests allow no advice.
ENOUGH_REQUESTS = 100
SMALL_REPLY_BYTES = 32 << 10
SLOW_SECONDS = 0.1


@dataclass
class Counts:
    requests: int = 0
    replies: int = 0
    received_bytes: int = 0
    waited_seconds: float = 0
    """Until the replies began."""

    @property
    def latency(self) -> float:
        return self.waited_seconds / max(1, self.replies)


class Metrics:
    def __init__(self) -> None:
        self._nodes: dict[Address, Counts] = {}

    def of(self, node: Address) -> Counts:
        return self._nodes.setdefault(node, Counts())

    def generate_connection_report(self) -> str:
        """A line for each address that was used."""
        lines = [
            f"{node} ({'Unix socket' if node.socket else 'TCP'}): {seen.requests} requests, {seen.replies} replies, "
            f"{seen.received_bytes} bytes received, {seen.latency * 1000:.1f} ms to a reply"
            for node, seen in list(self._nodes.items())
        ]
        return "\n".join(lines) or "no requests yet"

    def analyze_metrics(self) -> dict[str, Any]:
        """The counts as `connections`, and `recommendations`."""
        nodes, advice = dict(self._nodes), []
        for node, seen in nodes.items():
            if seen.requests and not seen.replies:
                advice.append(f"{node} has never answered: check it, or remove it from api_url")
            if seen.replies >= ENOUGH_REQUESTS and seen.received_bytes < seen.replies * SMALL_REPLY_BYTES:
                advice.append(f"replies of {node} are small: open files with a larger block_size, or read many with get_data_loader")
            if seen.replies >= ENOUGH_REQUESTS and seen.latency > SLOW_SECONDS:
                advice.append(f"{node} answers slowly: pin the content on it first, or run a node on this machine")
        return {"connections": {str(node): asdict(seen) for node, seen in nodes.items()}, "recommendations": advice}
