//! The output of a run: faults, calls and the members' logs, each line with its virtual time.

use std::{env, fmt::Write, io::Write as _, process};

use tokio::sync::mpsc;
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, filter::Targets, layer::Context, prelude::*};

use ipfs_kit_base::Cid;

use crate::kernel;

/// The target at which the block store logs each block that it deletes.
const DELETIONS: &str = "ipfs_kit::store::blocks::writer";
const MAX_UNCHECKED_DELETIONS: usize = 1 << 20;

/// A block, and the name of the member that has deleted it.
pub type Deletion = (&'static str, Cid);

macro_rules! note {
    ($($text:tt)+) => { $crate::diary::write_line("world", &format!($($text)+)) };
}

/// Ends the run as failed.
macro_rules! violation {
    ($($text:tt)+) => { $crate::diary::fail(&format!($($text)+)) };
}

pub fn write_line(source: &str, text: &str) {
    let ms = kernel::now().as_millis();
    let (hours, minutes, seconds) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
    let line = format!(
        "{hours}:{minutes:02}:{seconds:02}.{:03} {source}: {text}\n",
        ms % 1_000
    );
    let _ = std::io::stdout().write_all(line.as_bytes());
}

pub fn fail(reason: &str) -> ! {
    write_line(kernel::machine_name(), &format!("VIOLATION: {reason}"));
    exit(1)
}

/// Ends the process without running anything more of the members.
pub fn exit(code: i32) -> ! {
    #[allow(clippy::disallowed_methods)]
    process::exit(code)
}

/// Prints the members' warnings, or what `RUST_LOG` selects, and returns their deletions.
pub fn start() -> mpsc::Receiver<Deletion> {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        fail(&panic.to_string().replace('\n', " "));
    }));

    let filter = env::var("RUST_LOG").unwrap_or("ipfs_kit=warn".into());
    let filter: Targets = filter.parse().expect("RUST_LOG lists targets and levels");
    let (sender, deletions) = mpsc::channel(MAX_UNCHECKED_DELETIONS);
    let targets = filter.with_target(DELETIONS, Level::TRACE);
    tracing_subscriber::registry()
        .with(targets)
        .with(Diary(sender))
        .init();
    deletions
}

struct Diary(mpsc::Sender<Deletion>);

impl<S: Subscriber> Layer<S> for Diary {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });

        let machine = kernel::machine_name();
        match text.strip_prefix("deleting a block cid=") {
            Some(cid) => self.0.try_send((machine, cid.parse().unwrap())).unwrap(),
            None => write_line(machine, &format!("{} {text}", event.metadata().level())),
        }
    }
}
