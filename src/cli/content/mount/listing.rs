//! [`Listing`]: the entries of a folder. Their names cost only the folder's own blocks. The type
//! and size of an entry cost its first block, so they are read when a program asks, together with
//! those that it is likely to ask for next.

use std::{collections::HashMap, sync::OnceLock, time::Duration};

use fuser::Errno;
use futures::future::join_all;
use parking_lot::Mutex;

use ipfs_kit_server::http::rest::entries::{EntryReply, EntrySelection, MAX_CIDS};

use super::remote::Remote;

/// For each entry that a program has asked for, this many more are described.
const AHEAD_FACTOR: usize = 3;
const MAX_AHEAD: usize = 4 * MAX_CIDS;
/// After this long, a lookup asks for its own entry: the others may lack their blocks.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) struct Listing {
    /// The names and CIDs, in the folder's order.
    pub links: Vec<EntryReply>,
    described: Vec<OnceLock<EntryReply>>,
    positions: HashMap<String, usize>,
    lookups: Mutex<usize>,
    /// Whether the program has asked for the entries of the folder before, as it may for these.
    is_walked: bool,
}

impl Listing {
    pub(super) fn new(links: Vec<EntryReply>, is_walked: bool) -> Listing {
        let names = links.iter().map(|link| link.name.clone());
        Listing {
            described: links.iter().map(|_| OnceLock::new()).collect(),
            positions: names.zip(0..).collect(),
            links,
            lookups: Mutex::new(0),
            is_walked,
        }
    }

    /// The entry at a position with its type and size, if those are known.
    pub(super) fn described(&self, position: usize) -> Option<&EntryReply> {
        self.described.get(position)?.get()
    }

    /// Whether a program has asked for the folder's entries, or at least for many of them.
    pub(super) fn is_in_use(&self) -> bool {
        let lookups = *self.lookups.lock();
        lookups >= self.links.len().min(MAX_CIDS) / 2 && (lookups > 1 || self.is_walked)
    }

    /// Looks up a name in the folder at `address`.
    pub(super) async fn find(
        &self,
        remote: &Remote,
        address: &str,
        name: &str,
    ) -> Result<Option<EntryReply>, Errno> {
        let Some(&position) = self.positions.get(name) else {
            return Ok(None);
        };
        let earlier_lookups = {
            let mut lookups = self.lookups.lock();
            *lookups += 1;
            *lookups - 1
        };

        let least = if self.is_walked { MAX_CIDS - 1 } else { 0 };
        let ahead = (earlier_lookups * AHEAD_FACTOR).clamp(least, MAX_AHEAD - 1);
        if self.described(position).is_none() && ahead > 0 {
            let describing = self.describe(remote, address, position, ahead + 1);
            let _ = tokio::time::timeout(PATIENCE, describing).await;
        }
        if let Some(entry) = self.described(position) {
            return Ok(Some(entry.clone()));
        }

        let entry = remote
            .entries(address, EntrySelection::Name(name.into()))
            .await?
            .pop();
        Ok(entry.map(|entry| self.described[position].get_or_init(|| entry).clone()))
    }

    /// Describes up to `count` entries that are not known yet, beginning at a position.
    async fn describe(&self, remote: &Remote, address: &str, first: usize, count: usize) {
        let in_turn = (first..self.links.len()).chain(0..first);
        let unknown = in_turn.filter(|position| self.described(*position).is_none());
        let wanted = Vec::from_iter(unknown.take(count));

        let request = async |positions: &[usize]| {
            let cids = positions
                .iter()
                .map(|position| self.links[*position].cid.clone());
            let selection = EntrySelection::Cids(cids.collect());
            let mut lines = remote.client.entry_lines(address, selection).await.ok()?;

            for position in positions {
                let entry: EntryReply = lines.next().await.ok()??;
                let name = self.links[*position].name.clone();
                let _ = self.described[*position].set(EntryReply { name, ..entry });
            }
            // Reading to the end lets the connection be used again.
            lines.next().await.ok()
        };
        join_all(wanted.chunks(MAX_CIDS).map(request)).await;
    }
}
