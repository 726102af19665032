//! Announces a member's copies to outsiders, once the leader has said that they are users' pins.

use std::{collections::VecDeque, time::Duration};

use tokio::sync::mpsc;

use ipfs_kit_base::{Cid, time};
use ipfs_kit_net::{Audience, Publicity};

use super::Routing;

/// The pause between two questions to the leader, so that the copies of one pause share a question
/// and their lookups.
const BURST_INTERVAL: Duration = Duration::from_secs(2);
const MAX_BURST: usize = 4096;
/// How often the leader is asked again about copies whose upload has not ended.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Further copies of running uploads are left to the next sweep.
const MAX_UPLOADING: usize = 4096;

/// A copy, with the CIDs that are announced for it.
pub(super) struct NewCopy {
    pub root: Cid,
    pub cids: Vec<Cid>,
}

pub(super) async fn announce(routing: Routing, mut intake: mpsc::Receiver<NewCopy>) {
    let mut uploading = VecDeque::new();
    let mut recheck_at = time::timer_now();

    loop {
        let mut copies = Vec::new();
        tokio::select! {
            count = intake.recv_many(&mut copies, MAX_BURST) => if count == 0 {
                return;
            },
            () = tokio::time::sleep_until(recheck_at), if !uploading.is_empty() => {
                recheck_at = time::timer_now() + RECHECK_INTERVAL;
                copies.extend(uploading.drain(..));
            }
        }

        let roots: Vec<Cid> = copies.iter().map(|copy| copy.root).collect();
        let publicities = routing.publicity_of_copies(&roots).await;
        for (copy, publicity) in copies.into_iter().zip(publicities) {
            match publicity {
                Publicity::Published => {
                    for cid in &copy.cids {
                        routing.provide(cid, Audience::Everyone).await;
                    }
                }
                Publicity::Uploading if uploading.len() < MAX_UPLOADING => {
                    uploading.push_back(copy)
                }
                _ => {}
            }
        }
        tokio::time::sleep(BURST_INTERVAL).await;
    }
}
