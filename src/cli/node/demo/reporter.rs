//! The demo's progress: on standard output for people, on standard error when the output is JSON,
//! YAML or a table.

use std::{sync::Arc, time::Instant};

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::time;

use super::progress::Progress;
use crate::cli::{Context, args::Format, output};

/// Prints the demo's steps and collects them for the output. Cheap to clone; clones share the
/// steps.
#[derive(Clone)]
pub(super) struct Reporter {
    /// Advances with each line of a step.
    pub progress: Progress,
    format: Format,
    started: Instant,
    steps: Arc<Mutex<Vec<DemoStep>>>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct DemoOutput {
    /// Whether every step succeeded; progress goes to standard error
    ok: bool,
    /// Why a step failed
    error: Option<String>,
    /// Duration in milliseconds
    took_ms: u64,
    steps: Vec<DemoStep>,
}

#[derive(Serialize, JsonSchema, Clone)]
struct DemoStep {
    /// Title of a step
    title: String,
    /// A line that the step printed
    lines: Vec<String>,
    /// Duration of the step in milliseconds; null if it failed
    took_ms: Option<u64>,
}

impl Reporter {
    /// A reporter without steps.
    pub(super) fn new(format: Format) -> Reporter {
        Reporter {
            progress: Progress::default(),
            format,
            started: time::now(),
            steps: Arc::default(),
        }
    }

    /// Prints a line of progress. A closed pipe is ignored, so that the daemons are removed in any
    /// case.
    pub(super) fn line(&self, text: &str) {
        match self.format {
            Format::Text => {
                drop(output::write(format!("{text}\n").as_bytes()).and_then(|()| output::flush()))
            }
            _ => output::write_stderr(&format!("{text}\n")),
        }
    }

    /// Starts a step, and gives it the next number.
    pub(super) fn step(&self, title: impl AsRef<str>) -> Step {
        let mut steps = self.steps.lock();
        let title = format!("{}. {}", steps.len() + 1, title.as_ref());
        self.line(&format!("\n{title}"));

        steps.push(DemoStep {
            title,
            lines: Vec::new(),
            took_ms: None,
        });
        Step {
            reporter: self.clone(),
            index: steps.len() - 1,
            started: time::now(),
        }
    }

    /// Prints whether every step succeeded.
    pub(super) fn verdict<T>(&self, outcome: &Result<T, String>, context: &Context) {
        match outcome {
            Ok(_) => self.line("\nVerdict: every step went well."),
            Err(error) => output::write_stderr(&format!("\nVerdict: FAILED: {error}\n")),
        }

        let steps = self.steps.lock().clone();
        let took_ms = self.started.elapsed().as_millis() as u64;
        let output = DemoOutput {
            ok: outcome.is_ok(),
            error: outcome.as_ref().err().cloned(),
            took_ms,
            steps,
        };
        // The text form was printed step by step.
        drop(context.show(&output, String::new));
    }
}

/// A step of the demo.
pub(super) struct Step {
    reporter: Reporter,
    index: usize,
    started: Instant,
}

impl Step {
    /// Prints something that happened in the step.
    pub(super) fn say(&self, line: impl AsRef<str>) {
        self.record(line.as_ref(), line.as_ref(), None);
    }

    /// Ends the step with its result.
    pub(super) fn done(&self, line: impl AsRef<str>) {
        let line = line.as_ref();
        self.record(
            line,
            &format!("{line} [{}]", took(self.started)),
            Some(self.started.elapsed().as_millis() as u64),
        );
    }

    fn record(&self, line: &str, shown: &str, took_ms: Option<u64>) {
        self.reporter.line(&format!("   {shown}"));
        self.reporter.progress.advance();

        let mut steps = self.reporter.steps.lock();
        if let Some(step) = steps.get_mut(self.index) {
            step.lines.push(line.to_owned());
            step.took_ms = took_ms;
        }
    }
}

/// The time since `since`, with a unit.
pub(super) fn took(since: Instant) -> String {
    let ms = since.elapsed().as_millis();
    if ms < 1000 {
        format!("{ms} ms")
    } else {
        format!("{:.1} s", ms as f64 / 1000.0)
    }
}
