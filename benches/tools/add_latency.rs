//! Measures the latency of `add` at a daemon, with 1 MiB of new bytes each time.
//!
//! `add_latency API FILE COUNT` writes the bytes to FILE, adds it COUNT times and prints the
//! milliseconds of each, one per line; with COUNT 0 it repeats until its standard input ends.
//! Driven by `benches/gc_latency.sh`.

use std::{
    io::Read,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use ipfs_kit_client::{AddOptions, Client};

use crate::Fail;

const BYTES: usize = 1 << 20;
/// The pause between two adds, so that an add is delayed by the daemon's other work only, not by
/// earlier adds.
const PAUSE: Duration = Duration::from_millis(5);

#[tokio::main]
pub async fn run(arguments: &[&str]) -> Result<(), Fail> {
    let [api, file, count] = arguments else {
        return Err("usage: add_latency API FILE COUNT".into());
    };
    let file = Path::new(file);
    let count = count.parse::<usize>()?;
    let client = Client::connect(api)?;

    let stdin_closed = Arc::new(AtomicBool::new(false));
    if count == 0 {
        let stdin_closed = Arc::clone(&stdin_closed);
        std::thread::spawn(move || {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            stdin_closed.store(true, Ordering::Release);
        });
    }

    let mut state = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)?
        .as_nanos() as u64
        | 1;
    let mut bytes = vec![0; BYTES];
    let mut times = Vec::new();
    let is_done = |adds: usize| match count {
        0 => stdin_closed.load(Ordering::Acquire) && adds > 0,
        _ => adds >= count,
    };

    while !is_done(times.len()) {
        // A linear congruential generator gives each add new bytes.
        for part in bytes.as_chunks_mut::<8>().0 {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            part.copy_from_slice(&(state ^ state >> 29).to_le_bytes());
        }
        std::fs::write(file, &bytes)?;

        let begin = Instant::now();
        client
            .add(
                file,
                &AddOptions {
                    pin: false,
                    ..AddOptions::default()
                },
                |_| {},
            )
            .await?;
        times.push(begin.elapsed());
        tokio::time::sleep(PAUSE).await;
    }

    for time in times {
        println!("{:.2}", time.as_secs_f64() * 1000.0);
    }
    Ok(())
}
