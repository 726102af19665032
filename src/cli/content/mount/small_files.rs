//! Reads a folder's small files ahead, many in one request, while a program reads them in the order
//! of the listing. Programs that choose files at random cause no such requests.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::watch;

use ipfs_kit_base::Tasks;
use ipfs_kit_client::{Client, ClientError};
use ipfs_kit_server::http::rest::entries::{EntryReply, EntryType};

use super::{filesystem::MAX_RECENT_FOLDERS, inodes::Inode, listing::Listing};

const SMALL_BYTES: u64 = 128 << 10;
/// The files of the first request. Each further one has four times as many, up to the maximum.
const FIRST_BATCH: usize = 4;
const MAX_BATCH: usize = 256;
const MAX_BATCH_BYTES: u64 = 4 << 20;
const MAX_CACHED_BYTES: u64 = 32 << 20;
const MAX_CACHED_FILES: usize = 4_096;
/// How many entries a reader may skip, and still count as one that follows the listing.
const MAX_SKIPPED: usize = 8;
/// After this long, a read asks for its own file: the request may wait for a block of another one.
const PATIENCE: Duration = Duration::from_secs(3);

/// The bytes of a file, once they have arrived. The sender is dropped if they do not.
type Arrival = watch::Receiver<Option<Bytes>>;

/// How far a listed folder has been read.
struct Scan {
    folder: u64,
    listing: Arc<Listing>,
    /// The position after the last file that was read.
    next: usize,
    /// The position after the last file that was requested.
    requested: usize,
}

struct State {
    /// The most recently used last.
    scans: Vec<Scan>,
    batch: usize,
    files: HashMap<String, Arrival>,
    /// The CIDs and sizes of `files`, the oldest first.
    order: VecDeque<(String, u64)>,
    bytes: u64,
}

pub(super) struct SmallFiles {
    client: Client,
    /// The CID whose providers have the files.
    root: String,
    tasks: Tasks,
    state: Mutex<State>,
}

fn is_small(node: &EntryReply) -> bool {
    node.kind == EntryType::File && (1..=SMALL_BYTES).contains(&node.size)
}

impl SmallFiles {
    pub(super) fn new(client: Client, root: String, tasks: Tasks) -> SmallFiles {
        let state = State {
            scans: Vec::new(),
            batch: FIRST_BATCH,
            files: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
        };
        SmallFiles {
            client,
            root,
            tasks,
            state: Mutex::new(state),
        }
    }

    /// Notes the listing of a folder, whose files may be read next.
    pub(super) fn listed(&self, folder: u64, listing: &Arc<Listing>) {
        let scans = &mut self.state.lock().scans;
        scans.retain(|scan| scan.folder != folder);
        if scans.len() == MAX_RECENT_FOLDERS {
            scans.remove(0);
        }
        scans.push(Scan {
            folder,
            listing: Arc::clone(listing),
            next: 0,
            requested: 0,
        });
    }

    /// All bytes of a file, if it is small and was read ahead.
    pub(super) async fn read(&self, file: &Inode) -> Option<Bytes> {
        if !is_small(&file.node) {
            return None;
        }

        let mut arrival = {
            let mut state = self.state.lock();
            let wanted = state.advance(file);
            if !wanted.is_empty() {
                let files = Vec::from_iter(wanted.into_iter().map(|node| state.expect(node)));
                let reading = read_all(self.client.clone(), self.root.clone(), files);
                self.tasks.spawn("small files", async move {
                    if let Err(error) = reading.await {
                        debug!(%error, "failed to read small files ahead");
                    }
                });
            }
            state.files.get(&file.node.cid)?.clone()
        };

        let arrived = tokio::time::timeout(PATIENCE, arrival.wait_for(Option::is_some)).await;
        arrived.ok()?.ok()?.clone()
    }
}

impl State {
    /// Moves the scan of a file's folder past it, and returns the files to request now.
    fn advance(&mut self, file: &Inode) -> Vec<EntryReply> {
        let Some(at) = self
            .scans
            .iter()
            .position(|scan| scan.folder == file.parent)
        else {
            return Vec::new();
        };
        self.scans[at..].rotate_left(1);
        let scan = self.scans.last_mut().expect("the scan was found");

        let listing = &scan.listing;
        let is_skipped = |position: &usize| {
            listing
                .described(*position)
                .is_some_and(|node| !is_small(node))
        };
        let ahead = (scan.next..listing.links.len()).filter(|position| !is_skipped(position));
        let found = ahead
            .take(MAX_SKIPPED)
            .find(|position| listing.links[*position].name == file.node.name);
        let Some(position) = found else {
            if !self.files.contains_key(&file.node.cid) {
                self.batch = FIRST_BATCH;
            }
            return Vec::new();
        };

        // The next request begins while the files of the last one are being read.
        scan.next = position + 1;
        scan.requested = scan.requested.max(position);
        let unread = (position..scan.requested).filter_map(|position| listing.described(position));
        let unread_bytes: u64 = unread
            .filter(|node| is_small(node))
            .map(|node| node.size)
            .sum();
        if scan.requested - position > self.batch / 4 * 3 || unread_bytes > MAX_BATCH_BYTES {
            return Vec::new();
        }

        let mut wanted = Vec::new();
        let mut bytes = 0;
        while wanted.len() < self.batch
            && bytes < MAX_BATCH_BYTES
            && let Some(node) = listing.described(scan.requested)
        {
            scan.requested += 1;
            if is_small(node) && !self.files.contains_key(&node.cid) {
                bytes += node.size;
                wanted.push(node.clone());
            }
        }
        self.batch = (self.batch * 4).min(MAX_BATCH);
        wanted
    }

    /// Makes room for a file that is being requested.
    fn expect(&mut self, node: EntryReply) -> (EntryReply, watch::Sender<Option<Bytes>>) {
        let (sender, arrival) = watch::channel(None);
        self.files.insert(node.cid.clone(), arrival);
        self.order.push_back((node.cid.clone(), node.size));
        self.bytes += node.size;

        while (self.bytes > MAX_CACHED_BYTES || self.order.len() > MAX_CACHED_FILES)
            && let Some((cid, size)) = self.order.pop_front()
        {
            self.files.remove(&cid);
            self.bytes -= size;
        }
        (node, sender)
    }
}

async fn read_all(
    client: Client,
    root: String,
    files: Vec<(EntryReply, watch::Sender<Option<Bytes>>)>,
) -> Result<(), ClientError> {
    let cids = Vec::from_iter(files.iter().map(|(node, _)| node.cid.as_str()));
    let mut reply = client.cat_many(&root, &cids).await?;

    let mut received = BytesMut::new();
    for (node, sender) in files {
        while (received.len() as u64) < node.size {
            let Some(piece) = reply.next().await? else {
                return Ok(());
            };
            received.extend_from_slice(&piece);
        }
        sender.send_replace(Some(received.split_to(node.size as usize).freeze()));
    }

    // Reading to the end lets the connection be used again.
    reply.next().await.map(drop)
}
