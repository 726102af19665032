//! Pins that follow a name. The leader resolves it whenever its TTL has passed, and republishes its
//! record, which is in the log so that it outlasts both the publisher and the leader.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use ipfs_kit_base::{Cid, Kind, PeerId};
use ipfs_kit_ipfs::names::{ContentPath, Name, Record, Root};
use ipfs_kit_member::catalog::{Change, Entry, EntryId, FOLLOWED};

use super::{Pinning, PinningError, duties::next_turn_as_master, schedule};

/// The interval between two lookups is the record's TTL, within these bounds.
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LOOKUP_INTERVAL: Duration = Duration::from_secs(600);
/// The interval for a name that does not resolve, and so has no TTL of its own.
const NEGATIVE_TTL: Duration = Duration::from_secs(30);
/// A record is republished once in this many lookups.
const LOOKUPS_PER_PUBLISHING: u32 = 4;

/// The result of resolving a followed name.
struct Target {
    cid: Cid,
    /// The signed IPNS record, if the name has one.
    record: Option<Bytes>,
    ttl: Option<Duration>,
}

pub(super) async fn run(pinning: Arc<Pinning>) {
    let list = |limit| match pinning.cluster.state_as_leader() {
        Some(state) => state.catalog().owned_by(FOLLOWED, limit),
        None => Ok(Vec::new()),
    };
    while next_turn_as_master(&pinning.cluster).await {
        schedule::run(&list, &|id, steps| Box::pin(pinning.follow_step(id, steps))).await;
    }
}

impl Pinning {
    /// Resolves an `/ipns/` path, and builds the catalog entry that follows it.
    pub async fn following(&self, text: &str) -> Result<Entry, PinningError> {
        if !ContentPath::is_named(text) {
            return Err(PinningError::new(
                Kind::Invalid,
                "a pin can follow only a name: expected `/ipns/NAME`",
            ));
        }

        let path = ContentPath::parse(text)?;
        let id = EntryId::new(FOLLOWED, &path);
        let Target { cid, record, .. } = self.target(path).await?;
        Ok(Entry {
            id,
            record,
            ..Entry::new(FOLLOWED, cid)
        })
    }

    /// Resolves a followed name once, and updates its pin. Returns the delay before the next
    /// lookup.
    async fn follow_step(&self, id: EntryId, steps: u32) -> Result<Duration, PinningError> {
        let entry = self
            .cluster
            .state_as_leader()
            .map(|state| state.catalog().get(&id))
            .transpose()?
            .flatten();
        let Some(entry) = entry else {
            return Ok(MIN_LOOKUP_INTERVAL);
        };

        let path = ContentPath::parse(id.subject())?;
        if steps.is_multiple_of(LOOKUPS_PER_PUBLISHING)
            && let Some(record) = entry.record.clone()
            && let Some(name) = self.key_of(&path).await
            && let Err(error) = self.names.put(name, record).await
        {
            debug!(%path, %error, "failed to republish the record of a followed name");
        }

        let is_key = matches!(path.root, Root::Name(Name::Key(_)));
        let Target { cid, record, ttl } = match self.target(path).await {
            Ok(target) => target,
            Err(error) => {
                warn!(
                    path = id.subject(),
                    %error,
                    "failed to resolve a followed name; keeping its current pin"
                );
                return Ok(NEGATIVE_TTL);
            }
        };

        // An older record may outlive the one that has replaced it.
        let sequence =
            |record: &Option<Bytes>| Some(Record::decode(record.as_ref()?).ok()?.sequence());
        let is_stale = is_key && sequence(&record) < sequence(&entry.record);
        if !is_stale && (cid, &record) != (entry.cid, &entry.record) {
            self.cluster
                .change_catalog(Change::Follow {
                    id,
                    from: entry.cid,
                    to: cid,
                    record,
                })
                .await?;
        }

        Ok(ttl
            .unwrap_or(MAX_LOOKUP_INTERVAL)
            .clamp(MIN_LOOKUP_INTERVAL, MAX_LOOKUP_INTERVAL))
    }

    async fn target(&self, path: ContentPath) -> Result<Target, PinningError> {
        let resolved = self.names.fresh().follow(path.clone()).await?;
        let record = match self.key_of(&path).await {
            Some(name) => self
                .names
                .local()
                .fresh()
                .get(name)
                .await
                .ok()
                .map(|record| record.bytes().clone()),
            None => None,
        };

        let content = self.content.for_cluster();
        Ok(Target {
            cid: content.resolve_path(&resolved.path).await?.cid,
            record,
            ttl: resolved.ttl,
        })
    }

    /// The IPNS name of a path, or the one that its DNSLink points to.
    async fn key_of(&self, path: &ContentPath) -> Option<PeerId> {
        let root = match &path.root {
            Root::Name(Name::Domain(_)) => {
                let (next, ..) = self.names.step(path.clone()).await.ok()?;
                next.root
            }
            root => root.clone(),
        };
        if let Root::Name(Name::Key(name)) = root {
            Some(name)
        } else {
            None
        }
    }
}
