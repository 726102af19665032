//! Runs the fuzz target that `FUZZ_TARGET` names. One program for all of them compiles once.
#![no_main]

use std::sync::LazyLock;

use ipfs_kit_base::fuzz::Target;

const TARGETS: &[&[Target]] = &[
    ipfs_kit_base::FUZZ_TARGETS,
    ipfs_kit_cluster::FUZZ_TARGETS,
    ipfs_kit_config::FUZZ_TARGETS,
    ipfs_kit_ipfs::FUZZ_TARGETS,
    ipfs_kit_metadata::FUZZ_TARGETS,
    ipfs_kit_net::FUZZ_TARGETS,
    ipfs_kit_node::FUZZ_TARGETS,
    ipfs_kit_server::FUZZ_TARGETS,
    ipfs_kit_store::FUZZ_TARGETS,
    ipfs_kit_tasks::FUZZ_TARGETS,
];

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let wanted = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let (_, target) = TARGETS
        .concat()
        .into_iter()
        .find(|(name, _)| *name == wanted)
        .unwrap_or_else(|| panic!("FUZZ_TARGET names no fuzz target: '{wanted}'"));
    target
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET(data));
