//! A whole member, whose link and log the unit tests use.

#[allow(dead_code, reason = "the tests of `member` use the rest")]
#[path = "../member/tests/node.rs"]
mod node;

use ipfs_kit_member::Cluster;

pub(crate) use self::node::Node;
