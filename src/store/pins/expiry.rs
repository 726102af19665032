//! Removes the pins that have expired, such as those on the results of jobs.

use std::ops::Bound;

use ipfs_kit_base::time;

use super::{PINS, Pins, classes, read_cid, record_in};
use crate::StoreError;

/// The index of expiring pins. A key is the time in milliseconds, big-endian, and the CID. The pin
/// itself has the time that counts, as it may have been renewed.
pub(super) const EXPIRIES: &str = "pin_expiries";
const TIME_BYTES: usize = 8;
/// Pins that are removed in one commit.
const BATCH_PINS: usize = 1_024;

/// How far the wall clock may get ahead of the boot clock, by drift or a correction.
const MAX_STEP_MS: u64 = 15 * 60_000;

/// The clock by which pins expire: the wall clock, without its jumps ahead since the repo was opened.
#[derive(Clone, Copy)]
pub(super) struct ExpiryClock {
    /// When the machine booted, by the wall clock at the opening.
    pub booted_ms: u64,
}

impl ExpiryClock {
    pub(super) fn new() -> Self {
        let booted_ms = time::unix_ms().saturating_sub(uptime_ms());
        ExpiryClock { booted_ms }
    }

    fn now_ms(self) -> u64 {
        time::unix_ms().min(self.booted_ms + uptime_ms() + MAX_STEP_MS)
    }
}

fn uptime_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

pub(super) fn expiry_key(expires_ms: u64, cid: &[u8]) -> Vec<u8> {
    [&expires_ms.to_be_bytes()[..], cid].concat()
}

impl Pins {
    /// Unpins the roots whose pins have expired.
    pub async fn remove_expired(&self) -> Result<(), StoreError> {
        let now_ms = self.clock.now_ms();
        let end = expiry_key(now_ms, b"");

        loop {
            let to = Bound::Excluded(&end[..]);
            let rows = self
                .state
                .scan(EXPIRIES, Bound::Unbounded, to, BATCH_PINS)?;
            if rows.is_empty() {
                return Ok(());
            }

            self.group
                .change(move |tx| {
                    let mut expired = Vec::new();
                    for (key, _) in &rows {
                        let cid = read_cid(key.get(TIME_BYTES..).unwrap_or_default())?;
                        if let Some(pin) = record_in(tx, &cid)?
                            && pin.expires_ms.is_some_and(|at| at < now_ms)
                        {
                            expired.push((cid, pin));
                        }
                    }

                    for (key, _) in rows {
                        tx.delete(EXPIRIES, key);
                    }
                    for (cid, pin) in expired {
                        tx.delete(PINS, cid.to_bytes());
                        classes::list_unpinned(tx, cid, Some(&pin));
                    }
                    Ok(())
                })
                .await?;
            self.note_ended_hold();
        }
    }
}
