//! Links the development build of the program at a fixed address.
//!
//! Unoptimised, it has over 600,000 addresses that the loader would otherwise adjust at each start,
//! and the tests start it some 20,000 times. Optimised builds keep their random addresses.

use std::env::var;

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");

    let is = |name, value| var(name).is_ok_and(|found| found == value);
    if is("PROFILE", "debug")
        && is("CARGO_CFG_TARGET_OS", "linux")
        && is("CARGO_CFG_TARGET_ENV", "gnu")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
