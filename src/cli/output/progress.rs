//! Progress on standard error: a line rewritten in place for people, JSON events for programs,
//! nothing in a pipe.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use ipfs_kit_base::time;
use ipfs_kit_client::Client;

use super::{Context, bytes, waiting};
use crate::cli::output;

/// The minimum time between two progress lines or JSON events.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// All progress lines on the terminal.
pub(crate) static SCREEN: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// The values of `--progress`.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProgressMode {
    /// On a terminal.
    #[value(name = "true", alias = "1")]
    Yes,
    /// Never.
    #[value(name = "false", alias = "0")]
    No,
    /// As JSON, one object per line.
    Json,
}

/// The option `--progress`.
#[derive(Args, Debug, Clone, Copy, Default)]
pub(crate) struct ProgressArg {
    /// Show progress on standard error; json prints one object per line, twice a second [default:
    /// on a terminal]
    #[arg(
        short,
        long,
        value_enum,
        hide_possible_values = true,
        value_name = "true|false|json"
    )]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub progress: Option<ProgressMode>,
}

impl ProgressArg {
    /// Turns progress off if `condition` holds, unless `--progress` was given.
    pub(crate) fn off_by_default_if(mut self, condition: bool) -> Self {
        if condition && self.progress.is_none() {
            self.progress = Some(ProgressMode::No);
        }
        self
    }
}

/// How progress is shown.
enum Display {
    Bar(ProgressBar),
    Lines,
    Json,
}

struct State {
    verb: &'static str,
    /// The value of `what` in JSON events.
    json_verb: &'static str,
    display: Display,
    started: Instant,
    last_shown: Option<Instant>,
    total: usize,
    completed: usize,
    failed: usize,
    /// The bytes processed so far, for each item.
    bytes: Vec<u64>,
    total_bytes: Option<u64>,
    blocks: Option<u64>,
    /// The complete copies and their target, once the command waits for them.
    copies: Option<(usize, u32)>,
}

/// The progress of one command; its line is removed when it is dropped.
pub(crate) struct Progress {
    state: Option<Mutex<State>>,
}

impl Progress {
    /// The progress of `total` items, labelled with a `verb` such as `added`. By default it is
    /// shown on a terminal.
    pub(crate) fn new(
        context: &Context,
        flag: ProgressArg,
        verb: &'static str,
        total: usize,
    ) -> Self {
        let display = match flag.progress {
            Some(ProgressMode::No) => None,
            Some(ProgressMode::Json) => Some(Display::Json),
            Some(ProgressMode::Yes) | None if context.shows_progress() => {
                Some(Display::Bar(bar(verb)))
            }
            Some(ProgressMode::Yes) => Some(Display::Lines),
            None => None,
        };

        let state = display.map(|display| {
            Mutex::new(State {
                verb,
                json_verb: verb,
                display,
                started: time::now(),
                last_shown: None,
                total,
                completed: 0,
                failed: 0,
                bytes: vec![0; total.max(1)],
                total_bytes: None,
                blocks: None,
                copies: None,
            })
        });
        Progress { state }
    }

    /// Gives JSON events their own verb, for a value that scripts rely on.
    pub(crate) fn with_json_verb(self, verb: &'static str) -> Self {
        if let Some(mut state) = self.state() {
            state.json_verb = verb;
        }
        self
    }

    /// Whether anything is shown.
    pub(crate) fn shown(&self) -> bool {
        self.state.is_some()
    }

    /// The callback for the bytes of one item.
    pub(crate) fn of(&self, number: usize) -> impl FnMut(u64) + Send + '_ {
        move |done| {
            self.update(|state| {
                if let Some(slot) = state.bytes.get_mut(number) {
                    *slot = done;
                }
            });
        }
    }

    /// Reports the bytes so far, for a command with one counter.
    pub(crate) fn bytes(&self, done: u64) {
        self.of(0)(done);
    }

    /// Reports the blocks so far, and their bytes.
    pub(crate) fn blocks(&self, blocks: u64, done: u64) {
        self.update(|state| {
            state.blocks = Some(blocks);
            state.bytes[0] = done;
        });
    }

    /// Reports the copies of uploaded content that the cluster has made so far.
    pub(crate) fn copies(&self, complete: usize, target: u32) {
        self.update(|state| {
            state.copies = Some((complete, target));
            if let Display::Bar(bar) = &state.display {
                bar.set_style(style("{msg} ({elapsed})"));
                bar.set_message(copies_line(complete, target));
            }
        });
    }

    /// Reports that an item has succeeded or failed.
    pub(crate) fn item_done(&self, ok: bool) {
        self.update(|state| {
            state.completed += 1;
            state.failed += usize::from(!ok);
        });
    }

    /// Sets the total number of bytes, from which the time left is estimated.
    pub(crate) fn expect(&self, total: u64) {
        self.update(|state| {
            state.total_bytes = Some(total);
            if let Display::Bar(bar) = &state.display {
                bar.set_length(total);
                bar.set_style(style(
                    "{msg} {bytes} of {total_bytes} [{bar:30}] {bytes_per_sec}, {eta} left",
                ));
            }
        });
    }

    /// Awaits `work`; meanwhile `counting` finds the total number of bytes.
    pub(crate) async fn while_counting<T>(
        &self,
        work: impl Future<Output = T>,
        counting: impl Future<Output = Option<u64>>,
    ) -> T {
        let set_total = async {
            if self.shown()
                && let Some(total) = counting.await
            {
                self.expect(total);
            }
            std::future::pending().await
        };
        tokio::select! {
            done = work => done,
            never = set_total => never,
        }
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        self.state.as_ref().map(|state| state.lock())
    }

    fn update(&self, update: impl FnOnce(&mut State)) {
        if let Some(mut state) = self.state() {
            let before = state.done();
            update(&mut state);
            if state.done() > before {
                waiting::data_arrived();
            }
            state.show(time::now(), false);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(mut state) = self.state() {
            state.show(time::now(), true);
        }
    }
}

/// The cumulative size of these paths; `None` when that of a DAG is unknown.
pub(crate) async fn expected(client: &Client, paths: &[String]) -> Option<u64> {
    let mut sum = 0u64;
    for path in paths {
        // The command itself reports errors of a path.
        let stat = client.stat(path).await.ok()?;
        sum = sum.saturating_add(stat.size.or(stat.cumulative_size)?);
    }
    Some(sum)
}

impl State {
    /// Blocks and bytes so far; they grow while data arrives.
    fn done(&self) -> (u64, u64) {
        (self.blocks.unwrap_or(0), self.bytes.iter().sum())
    }

    fn show(&mut self, now: Instant, is_final: bool) {
        let done: u64 = self.bytes.iter().sum();
        if let Display::Bar(bar) = &self.display {
            if is_final {
                return bar.finish_and_clear();
            }
            if let Some(blocks) = self.blocks {
                bar.set_message(format!("{} {blocks} blocks,", self.verb));
            }
            return bar.set_position(done);
        }

        let since = self.last_shown.unwrap_or(self.started);
        if !is_final && now.saturating_duration_since(since) < REPORT_INTERVAL {
            return;
        }
        self.last_shown = Some(now);

        let text = match &self.display {
            Display::Json => self.event(now, done).to_string(),
            _ => self.line(now, done),
        };
        output::write_stderr(&format!("{text}\n"));
    }

    /// Seconds left at the average speed so far.
    fn eta(&self, elapsed: f64, done: u64) -> Option<f64> {
        let share = match self.total_bytes {
            Some(total) if done > 0 => done as f64 / total.max(done) as f64,
            None if self.completed > 0 => {
                self.completed as f64 / self.total.max(self.completed) as f64
            }
            _ => return None,
        };
        Some(elapsed * (1.0 - share) / share)
    }

    fn event(&self, now: Instant, done: u64) -> Value {
        let elapsed = now.saturating_duration_since(self.started).as_secs_f64();
        let succeeded = self.completed - self.failed;
        let mut event = json!({
            "what": self.json_verb,
            "total": self.total,
            "completed": self.completed,
            "failed": self.failed,
            "success_rate": (self.completed > 0).then(|| succeeded as f64 / self.completed as f64),
            "bytes": done,
            "total_bytes": self.total_bytes,
            "blocks": self.blocks,
            "elapsed": rounded(elapsed),
            "eta": self.eta(elapsed, done).map(rounded),
        });

        if let Some((complete, target)) = self.copies {
            event["copies"] = complete.into();
            event["target_copies"] = target.into();
        }
        event
    }

    fn line(&self, now: Instant, done: u64) -> String {
        if let Some((complete, target)) = self.copies {
            return copies_line(complete, target);
        }

        let elapsed = now.saturating_duration_since(self.started).as_secs_f64();
        let rate = bytes((done as f64 / elapsed.max(0.001)) as u64);
        let of = self
            .total_bytes
            .map(|total| format!(" of {}", bytes(total)))
            .unwrap_or_default();
        let left = self
            .eta(elapsed, done)
            .map(|left| format!(", {left:.0} s left"))
            .unwrap_or_default();
        format!("{} {}{of}, {rate}/s{left}", self.verb, bytes(done))
    }
}

fn copies_line(complete: usize, target: u32) -> String {
    format!("waiting for copies: {complete} of {target} are complete")
}

fn rounded(seconds: f64) -> f64 {
    (seconds * 1000.0).round() / 1000.0
}

fn bar(verb: &'static str) -> ProgressBar {
    let bar = SCREEN.add(ProgressBar::new_spinner().with_message(verb));
    bar.set_style(style("{msg} {bytes} ({bytes_per_sec})"));
    bar
}

fn style(template: &str) -> ProgressStyle {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    style.progress_chars("=> ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(total: usize) -> State {
        State {
            verb: "added",
            json_verb: "added",
            display: Display::Json,
            started: time::now(),
            last_shown: None,
            total,
            completed: 0,
            failed: 0,
            bytes: vec![0; total],
            total_bytes: None,
            blocks: None,
            copies: None,
        }
    }

    #[test]
    fn the_time_left_is_estimated_from_bytes_else_from_items() {
        let mut state = state(4);
        assert_eq!(state.eta(10.0, 500), None);
        state.completed = 1;
        assert_eq!(state.eta(10.0, 500), Some(30.0));
        state.total_bytes = Some(1000);
        assert_eq!(state.eta(10.0, 500), Some(10.0));
        // More bytes than expected.
        assert_eq!(state.eta(10.0, 1200), Some(0.0));
        assert_eq!(state.eta(10.0, 0), None);
    }

    #[test]
    fn events_count_failed_items_as_completed() {
        let mut state = state(4);
        let event = state.event(state.started + Duration::from_millis(2500), 0);
        assert_eq!(event["success_rate"], Value::Null);

        state.completed = 3;
        state.failed = 1;
        state.total_bytes = Some(400);
        let event = state.event(state.started + Duration::from_millis(2500), 100);
        let expected = json!({
            "what": "added", "total": 4, "completed": 3, "failed": 1, "success_rate": 2.0 / 3.0,
            "bytes": 100, "total_bytes": 400, "blocks": null, "elapsed": 2.5, "eta": 7.5,
        });

        assert_eq!(event, expected);
        assert_eq!(
            state.line(state.started + Duration::from_secs(1), 100),
            "added 100 bytes of 400 bytes, 100 bytes/s, 3 s left"
        );
    }
}
