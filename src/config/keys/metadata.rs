//! Sans-IO: the settings of sharing metadata.

use super::Key;
use crate::{
    base::{PeerId, id_text},
    config::value::{Shape, list, text, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "metadata.space",
        "IPFS_KIT_METADATA_SPACE",
        Shape::Text("1 to 64 letters, digits, '-', '_' or '.'"),
        "share records about CIDs with the nodes that name the same space; members of a cluster share those of the \
         cluster",
    )
    .unset("none")
    .check(|value| match text(value)? {
        name if (1..=64).contains(&name.len())
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)) =>
        {
            Ok(())
        }
        name => Err(format!("is '{name}'; use 1 to 64 letters, digits, '-', '_' or '.'")),
    }),
    Key::new(
        "metadata.authors",
        "IPFS_KIT_METADATA_AUTHORS",
        Shape::List("peer IDs"),
        "the nodes whose records this one takes and passes on in metadata.space",
    )
    .unset("none")
    .check(|value| {
        list(value)?.iter().try_for_each(|text| id_text::decode::<PeerId>(text).map(drop).map_err(unusable))
    }),
];
