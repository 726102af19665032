//! Shows on a terminal which block a command waits for from the network.
//!
//! [`crate::cli::reach::node`] starts a [`Watch`], which polls the node. The lines disappear as
//! soon as data arrives. Without a terminal, one note says if there is no peer to ask.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Tasks, random, time, units::plural};
use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_ipfs::exchange::ExchangeError;
use ipfs_kit_server::http::rest::waits::{WaitReply, WaitsReply};

use super::{Context, bytes, progress::SCREEN, write_stderr};
use crate::cli::reach::named_api;

const FIRST_POLL_DELAY: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Shorter waits are not shown.
const DISPLAY_DELAY: Duration = Duration::from_secs(2);

/// The lines on the terminal.
struct Lines {
    shown: Option<(ProgressBar, String)>,
    last_data: Option<Instant>,
    /// Whether a watcher runs; without this flag a watcher that ends could show a line too late.
    watched: bool,
}

static LINES: Mutex<Lines> = Mutex::new(Lines {
    shown: None,
    last_data: None,
    watched: false,
});

fn lines() -> MutexGuard<'static, Lines> {
    LINES.lock()
}

/// Records that data has arrived, and removes the lines because it may be printed next.
pub(crate) fn data_arrived() {
    let mut lines = lines();
    lines.last_data = Some(time::now());
    lines.show(None);
}

/// Removes the lines before something else is printed.
pub(crate) fn hide() {
    lines().show(None);
}

impl Lines {
    fn show(&mut self, text: Option<String>) {
        let Some(text) = text.filter(|_| self.watched) else {
            if let Some((bar, _)) = self.shown.take() {
                bar.finish_and_clear();
            }
            return;
        };

        match &mut self.shown {
            Some((_, shown)) if *shown == text => {}
            Some((bar, shown)) => {
                bar.set_message(text.clone());
                *shown = text;
            }
            None => {
                let style = ProgressStyle::with_template("{msg}")
                    .unwrap_or_else(|_| ProgressStyle::default_spinner());
                let bar = SCREEN.add(ProgressBar::new_spinner().with_style(style));
                bar.set_message(text.clone());
                self.shown = Some((bar, text));
            }
        }
    }
}

/// Polls the node until it is dropped.
pub(crate) struct Watch {
    tasks: Tasks,
}

impl Watch {
    /// Starts polling if standard error is a terminal, or the daemon is the repo's own. The
    /// returned client tags its requests, so that only their waits are shown.
    pub(crate) fn begin(context: &Context, client: Client) -> (Client, Option<Watch>) {
        let shows_note = !context.common.quiet && named_api(context).is_none();
        if !context.shows_progress() && !shows_note {
            return (client, None);
        }

        let client = client.for_request(&format!("{:016x}", random::u64()));
        let tasks = Tasks::new();
        if context.shows_progress() {
            lines().watched = true;
            tasks.spawn("waiting", watch(client.clone()));
        } else {
            tasks.spawn("waiting", note_missing_peers(client.clone()));
        }
        (client, Some(Watch { tasks }))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.tasks.stop();
        let mut lines = lines();
        lines.watched = false;
        lines.show(None);
    }
}

async fn watch(client: Client) {
    let mut delay = FIRST_POLL_DELAY;
    loop {
        tokio::time::sleep(delay).await;
        delay = POLL_INTERVAL;

        let reply = match client.waits().await {
            Ok(reply) => reply,
            Err(ClientError::Timeout { .. }) => continue,
            Err(_) => return,
        };

        let mut lines = lines();
        let quiet = lines.last_data.map_or(Duration::MAX, |last| last.elapsed());
        lines.show(text(&reply, quiet));
    }
}

/// Prints one note when the command waits for a block without any peer. The command goes on
/// waiting, because a peer may be about to connect.
async fn note_missing_peers(client: Client) {
    loop {
        tokio::time::sleep(DISPLAY_DELAY).await;
        let waits = match client.waits().await {
            Ok(WaitsReply { peers: 0, waits }) => waits,
            Err(ClientError::Timeout { .. }) => continue,
            _ => return,
        };

        // An HTTP source delivers blocks without being a peer.
        let is_stuck = |wait: &&WaitReply| {
            wait.coming == 0 && Duration::from_millis(wait.waited_ms) >= DISPLAY_DELAY / 2
        };
        if let Some(wait) = waits.first().filter(is_stuck) {
            return write_stderr(&format!(
                "note: waiting for {}, but no peer is connected; {}\n",
                wait.cid,
                ExchangeError::NO_PEER_ADVICE
            ));
        }
    }
}

/// The lines to show when no data has arrived for `quiet`.
fn text(reply: &WaitsReply, quiet: Duration) -> Option<String> {
    let wait = reply.waits.first()?;
    // Without peers, waiting cannot help, so the user is told at once.
    let is_too_early = if reply.peers == 0 {
        quiet < FIRST_POLL_DELAY
    } else {
        quiet < DISPLAY_DELAY || Duration::from_millis(wait.waited_ms) < DISPLAY_DELAY
    };
    if is_too_early {
        return None;
    }

    Some(format!(
        "waiting for {}\n  {}\n  --timeout 30s gives up after that time",
        wait.cid,
        progress(reply.peers, wait)
    ))
}

/// The progress of the request for the block.
fn progress(peers: usize, wait: &WaitReply) -> String {
    let WaitReply {
        coming,
        asked,
        refused,
        providers,
        ..
    } = *wait;

    match peers {
        0 => format!("no peer is connected\n  {}", ExchangeError::NO_PEER_ADVICE),
        _ if coming > 0 => format!("receiving it: {} so far", bytes(coming)),
        _ => {
            let without = if refused > 0 {
                format!(" ({refused} without it)")
            } else {
                String::new()
            };
            let peers = plural(peers, "peer");
            let providers = plural(providers, "provider");
            format!("{peers} connected, {asked} asked{without}, {providers} found")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_are_shown_after_two_seconds_or_at_once_without_peers() {
        let wait = WaitReply {
            cid: "CID".into(),
            waited_ms: 1900,
            asked: 3,
            refused: 2,
            ..WaitReply::default()
        };
        let mut reply = WaitsReply {
            peers: 3,
            waits: vec![wait],
        };
        assert_eq!(text(&reply, Duration::MAX), None);

        reply.waits[0].waited_ms = 2000;
        let shown = text(&reply, Duration::MAX).unwrap();
        assert!(shown.starts_with(
            "waiting for CID\n  3 peers connected, 3 asked (2 without it), 0 providers found\n"
        ));
        assert_eq!(
            text(&reply, Duration::from_secs(1)),
            None,
            "other data arrived"
        );

        reply.waits[0].coming = 2048;
        assert!(
            text(&reply, Duration::MAX)
                .unwrap()
                .contains("receiving it: 2.0 KiB so far")
        );

        reply.peers = 0;
        reply.waits[0].waited_ms = 200;
        assert!(
            text(&reply, Duration::MAX)
                .unwrap()
                .contains("ipfs-kit swarm connect ADDR")
        );

        reply.waits.clear();
        assert_eq!(text(&reply, Duration::MAX), None);
    }
}
