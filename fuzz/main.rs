//! Runs the fuzz target that `FUZZ_TARGET` names, one of `ipfs_kit::fuzz::TARGETS`. One program for
//! all of them compiles once.
#![no_main]

use std::sync::OnceLock;

static TARGET: OnceLock<fn(&[u8])> = OnceLock::new();

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let target = TARGET.get_or_init(|| {
        let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
        ipfs_kit::fuzz::target(&name)
            .unwrap_or_else(|| panic!("FUZZ_TARGET names no fuzz target: '{name}'"))
    });
    target(data);
});
