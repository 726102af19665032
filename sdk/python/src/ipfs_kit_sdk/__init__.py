"""Clients of ipfs-kit nodes. The module `fs` has the file systems, and `state` reads the cluster's state."""

from . import errors
from ._blocking import IPFSClient
from ._client import AsyncIPFSClient
from .loader import IPFSDataLoader
from .plugin import PluginBase

__all__ = ["AsyncIPFSClient", "IPFSClient", "IPFSDataLoader", "PluginBase", "errors"]
