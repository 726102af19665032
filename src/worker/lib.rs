//! Runs cluster tasks on a worker: handlers by kind, and the retention of their outputs.
//!
//! The node passes a [`TaskRunner`] to the cluster as its data plane; library users register their
//! own [`TaskHandler`]s. Invariants: an output is durable and held (a garbage-collection root)
//! before its success is reported; a refused attempt loses only its own hold; memory does not grow
//! with the input.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod builtin;
mod bundle;
mod error;
mod handler;
mod plain;
mod process;
mod programs;
mod runner;
mod suspension;
#[cfg(test)]
mod tests;
mod word_count;

pub use builtin::InputTask;
pub use bundle::Bundle;
pub use error::WorkError;
pub use handler::{Noop, Registry, TaskContext, TaskHandler, TaskResult};
pub use plain::plain_text;
pub use process::SENT_PROGRAM;
pub use process::{ProcessHandler, ProcessLimits, run_supervisor};
pub use programs::{HandlerNote, Programs};
pub use runner::TaskRunner;
pub(crate) use word_count::WordCount;
pub use word_count::WordCounts;
