//! The IPFS peer: finds providers ([`routing`]), trades blocks ([`exchange`]), resolves [`names`],
//! and adds, reads and pins [`content`]. Start with [`content::Content`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

pub mod content;
pub mod exchange;
pub mod names;
pub mod routing;

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[
    ("bitswap", exchange::fuzz::bitswap),
    ("files_path", content::fuzz::files_path),
    ("moving", content::repo_transfer::fuzz::moving),
    ("names", names::fuzz::parsers),
    ("reputation", routing::reputation::fuzz),
    ("routing_v1", routing::http::records::fuzz),
    ("rules", content::fuzz::rules),
    ("tar", content::fuzz::tar),
];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
