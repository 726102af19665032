//! Tools that the scripts in `benches` and `tests/rigs` run: `tools NAME ARGUMENT…`. They are one
//! binary because each binary links the whole crate again.
// Measurements read the clock, and spawn tasks outside any `Tasks` group.
#![allow(clippy::disallowed_methods)]

mod add_latency;
#[path = "../../tests/rigs/crash_writer.rs"]
mod crash_writer;
mod fleet;
mod idle_peers;
mod limit;
mod load;
mod pin_many;
mod raw_stream;
mod task_latency;
mod workers;

/// As in the binary; the load shares the cores with the daemons.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Fail = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Fail> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

    match arguments.as_slice() {
        ["add_latency", rest @ ..] => add_latency::run(rest),
        ["crash_writer", rest @ ..] => crash_writer::run(rest),
        ["idle_peers", rest @ ..] => idle_peers::run(rest),
        ["limit", rest @ ..] => limit::run(rest),
        ["load", rest @ ..] => load::run(rest),
        ["pin_many", rest @ ..] => pin_many::run(rest),
        ["raw_stream", rest @ ..] => raw_stream::run(rest),
        ["task_latency", rest @ ..] => task_latency::run(rest),
        ["workers", rest @ ..] => workers::run(rest),
        _ => Err(
            "usage: tools add_latency|crash_writer|idle_peers|limit|load|pin_many|raw_stream|\
             task_latency|workers ARGUMENT…"
                .into(),
        ),
    }
}
