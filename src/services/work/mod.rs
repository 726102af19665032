//! Runs cluster tasks on a worker: handlers by kind, and the retention of their outputs.
//!
//! The node passes a [`TaskRunner`] to the cluster as its data plane; library users register their
//! own [`TaskHandler`]s. Invariants: an output is durable and held (a garbage-collection root)
//! before its success is reported; a refused attempt loses only its own hold; memory does not grow
//! with the input.

mod builtin;
mod bundle;
mod compat;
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
pub(crate) use bundle::Bundle;
pub use error::WorkError;
pub use handler::{Noop, Registry, TaskContext, TaskHandler, TaskResult};
#[doc(hidden)]
pub use plain::plain_text;
pub(crate) use process::SENT_PROGRAM;
pub use process::{ProcessHandler, ProcessLimits, run_supervisor};
#[doc(hidden)]
pub use programs::{HandlerNote, Programs};
pub use runner::TaskRunner;
pub use word_count::{WordCount, WordCounter, WordCounts};

#[allow(deprecated)]
pub use compat::Work;
