//! Whole members in one process, on a virtual clock. `docs/internals/simulation.md` says how to run
//! and read it.
//!
//! `kernel/` and `network/` replace what is below the product. A seed chooses a `plan`, whose
//! `faults` and `clients` act on the `world` while the `checks` watch. Start reading at `seeds.rs`.

#![cfg(all(test, target_os = "linux", target_env = "gnu"))]

#[macro_use]
mod diary;

mod aims;
mod chance;
mod checks;
mod clients;
mod faults;
mod kernel;
mod member;
mod network;
mod plan;
mod runner;
mod scenarios;
mod seeds;
mod world;
