//! Sans-IO: the settings of sharing metadata.

use ipfs_kit_base::{PeerId, id_text};

use super::Key;
use crate::value::{Shape, list, text, unusable};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "metadata.space",
        "IPFS_KIT_METADATA_SPACE",
        Shape::Text("1 to 64 letters, digits, '-', '_' or '.'"),
        "share metadata records with the nodes that set the same name; cluster members share \
         their cluster's records",
    )
    .unset("none")
    .check(|value| check_space(text(value)?)),
    Key::new(
        "metadata.authors",
        "IPFS_KIT_METADATA_AUTHORS",
        Shape::List("peer IDs"),
        "nodes whose records this node accepts and forwards in `metadata.space`",
    )
    .unset("none")
    .check(|value| {
        list(value)?
            .iter()
            .try_for_each(|text| id_text::decode::<PeerId>(text).map(drop).map_err(unusable))
    }),
];

fn check_space(name: &str) -> Result<(), String> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    if !(1..=64).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(format!(
            "is '{name}'; use 1 to 64 letters, digits, '-', '_' or '.'"
        ));
    }
    Ok(())
}
