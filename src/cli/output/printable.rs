//! Makes text from other nodes safe to print on a terminal.

pub(crate) use ipfs_kit_base::printable;
