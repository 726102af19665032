"""The base class of plugins, which a daemon runs as child processes."""

from collections.abc import Sequence

from ._session import Json
from .compat import IPFSKit

__all__ = ["PluginBase"]


class PluginBase:
    """Public methods of a subclass can be called through the daemon. They take and return JSON values, and run one at a time."""

    topics: Sequence[str] = ()
    """The topics of `ipfs-kit events` that `on_event` gets."""

    def __init__(self, ipfs_kit: IPFSKit, config: Json | None = None) -> None:
        self.ipfs_kit = ipfs_kit
        self.config = config or {}

    def on_event(self, event: Json) -> None:
        """Called for each event of `topics`."""

    def on_stop(self) -> None:
        """Called when the plugin is disabled or the daemon stops. It has a second."""
