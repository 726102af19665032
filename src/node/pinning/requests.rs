//! The operations of the Pinning Service API: in the cluster's catalog on masters and workers,
//! otherwise in the node's own.

use std::time::Duration;

use data_encoding::HEXLOWER;
use jiff::Timestamp;

use ipfs_kit_base::{Cid, Kind, Multiaddr, Role, cid, random};
use ipfs_kit_cluster::state::stored_errors::pin_request_message;
use ipfs_kit_member::{
    Cluster,
    catalog::{Change, Entry, EntryId, PinRequest, RequestQuery, RequestState},
};

use super::{
    Account, Pinning, PinningError,
    wire::{MAX_ADDRS, Pin, PinResults, PinStatus, RequestStatus},
};

/// The maximum number of requests for a token without a quota of its own.
const DEFAULT_MAX_PINS: u64 = 100_000;
const MAX_ORIGIN_BYTES: usize = 512;
/// The first pin of a cluster has no holders at first; its reply waits this long for their
/// addresses.
const HOLDERS_TIMEOUT: Duration = Duration::from_secs(2);
const HOLDERS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether the cluster keeps this node's requests. While the node switches its role, the role is
/// read from the repo.
pub(super) fn is_shared(cluster: &Cluster, repo: &std::path::Path) -> bool {
    let role = *cluster.watch_role().borrow();
    role.or_else(|| Cluster::role_on_disk(repo).ok().flatten())
        .is_some_and(|role| role != Role::Leecher)
}

impl Pinning {
    /// Adds a request, in place of the one with the id `replaces`.
    pub async fn add(
        &self,
        account: &Account,
        pin: Pin,
        replaces: Option<String>,
    ) -> Result<PinStatus, PinningError> {
        let root = cid::parse(&pin.cid)?;
        let created_ms = self.cluster.time_in(Duration::ZERO);
        // Keys sort by creation time, which is the order in which a node hands them over to a
        // cluster.
        let key = format!(
            "{created_ms:012x}{}",
            HEXLOWER.encode(&random::bytes::<10>())
        );
        let entry = Entry {
            id: EntryId::new(&account.owner(), &key),
            created_ms,
            name: pin.name,
            labels: pin.meta,
            request: Some(PinRequest {
                state: RequestState::Pinning,
                origins: origins(&pin.origins)?,
                bytes: 0,
                max_bytes: account.max_bytes,
                reason: None,
            }),
            ..Entry::new("", root)
        };

        entry
            .check()
            .map_err(|why| PinningError::new(Kind::Invalid, why))?;
        if let Some(old) = &replaces {
            self.entry(account, old).await?;
        }

        let max_pins = account.max_pins.unwrap_or(DEFAULT_MAX_PINS);
        self.change(Change::Request {
            entry: Box::new(entry),
            replaces,
            max_pins,
        })
        .await?;
        self.status_of(account, &key).await
    }

    pub async fn get(&self, account: &Account, key: &str) -> Result<PinStatus, PinningError> {
        self.local.audited().await?;
        self.status_of(account, key).await
    }

    async fn status_of(&self, account: &Account, key: &str) -> Result<PinStatus, PinningError> {
        let entry = self.entry(account, key).await?;

        let mut delegates = Vec::new();
        if entry.is_pending() && self.is_shared() {
            delegates = tokio::time::timeout(HOLDERS_TIMEOUT, self.holders(entry.cid))
                .await
                .unwrap_or_default();
        }
        if delegates.is_empty() {
            delegates = self.addresses();
        }
        Ok(status(entry, &delegates))
    }

    pub async fn remove(&self, account: &Account, key: &str) -> Result<(), PinningError> {
        self.change(Change::Remove(vec![self.entry(account, key).await?.id]))
            .await
    }

    pub async fn list(
        &self,
        account: &Account,
        query: RequestQuery,
    ) -> Result<PinResults, PinningError> {
        self.local.audited().await?;

        let query = RequestQuery {
            owner: account.owner(),
            ..query
        };
        let page = if self.is_shared() {
            self.cluster.pin_requests(query).await?
        } else {
            self.local.requests(query).await?
        };

        let delegates = self.addresses();
        let results = page
            .entries
            .into_iter()
            .map(|entry| status(entry, &delegates))
            .collect();
        Ok(PinResults {
            count: page.count,
            results,
        })
    }

    /// This node's addresses, with its peer ID.
    pub fn addresses(&self) -> Vec<Multiaddr> {
        let mut addrs = self.net.peers().announce_addrs();
        if addrs.is_empty() {
            addrs.push(Multiaddr::empty());
        }
        addrs
            .into_iter()
            .filter_map(|address| address.with_p2p(self.net.local_peer()).ok())
            .take(MAX_ADDRS)
            .collect()
    }

    /// The addresses of a pin's holders. Waits until the leader has chosen some.
    async fn holders(&self, root: Cid) -> Vec<Multiaddr> {
        loop {
            match self.cluster.pin_details(root).await {
                Ok(Some(pin)) if pin.status.replicas.is_empty() => {
                    tokio::time::sleep(HOLDERS_POLL_INTERVAL).await
                }
                Ok(Some(pin)) => return pin.addrs,
                _ => return Vec::new(),
            }
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        is_shared(&self.cluster, self.content.repo().dir())
    }

    async fn entry(&self, account: &Account, key: &str) -> Result<Entry, PinningError> {
        let id = EntryId::new(&account.owner(), key);
        let entry = if self.is_shared() {
            self.cluster.entry(id).await?
        } else {
            self.local.catalog().get(&id)?
        };
        entry.ok_or_else(|| PinningError::new(Kind::NotFound, "this token has no such pin request"))
    }

    async fn change(&self, change: Change) -> Result<(), PinningError> {
        if self.is_shared() {
            Ok(self.cluster.change_catalog(change).await?)
        } else {
            self.local.change(change).await
        }
    }
}

/// Parses origins, skipping surplus and unknown ones: Kubo sends all its addresses, even more than
/// the specification allows, and may know transports that this node does not.
fn origins(texts: &[String]) -> Result<Vec<Multiaddr>, PinningError> {
    if texts.iter().any(|text| !text.starts_with('/')) {
        return Err(PinningError::new(
            Kind::Invalid,
            "invalid origin: expected a multiaddr such as `/ip4/HOST/tcp/4001/p2p/PEER`",
        ));
    }

    let fitting = texts.iter().filter(|text| text.len() <= MAX_ORIGIN_BYTES);
    Ok(fitting
        .filter_map(|text| text.parse().ok())
        .take(MAX_ADDRS)
        .collect())
}

fn status(entry: Entry, delegates: &[Multiaddr]) -> PinStatus {
    let texts = |addrs: &[Multiaddr]| {
        Vec::from_iter(addrs.iter().take(MAX_ADDRS).map(Multiaddr::to_string))
    };
    let origins = entry
        .request
        .as_ref()
        .map(|request| texts(&request.origins))
        .unwrap_or_default();

    let (status, info) = match entry.request {
        Some(PinRequest {
            state: RequestState::Pinned,
            bytes,
            ..
        }) => (RequestStatus::Pinned, Some(("dag_size", bytes.to_string()))),
        Some(PinRequest {
            reason: Some(reason),
            ..
        }) => (
            RequestStatus::Failed,
            Some(("status_details", pin_request_message(reason))),
        ),
        _ => (RequestStatus::Pinning, None),
    };

    PinStatus {
        requestid: entry.id.key,
        status: status.name().into(),
        created: format!(
            "{:.3}",
            Timestamp::from_millisecond(entry.created_ms as i64).unwrap_or(Timestamp::MAX)
        ),
        pin: Pin {
            cid: entry.cid.to_string(),
            name: entry.name,
            origins,
            meta: entry.labels,
        },
        delegates: texts(delegates),
        info: info
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
    }
}
