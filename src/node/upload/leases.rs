//! [`Leases`]: the cluster's holds on the parts of an unfinished upload. They outlive an
//! interruption for a day.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use ipfs_kit_base::{Cid, Kind, dag::parts::Part, time};
use ipfs_kit_cluster::Pool;
use ipfs_kit_member::{
    Cluster,
    catalog::{Entry, Owner},
    space::Verdict,
};

use super::{Result, UploadError, window::has_minimum};

const LEASE_TTL: Duration = Duration::from_secs(24 * 3_600);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3_600);

/// The owner of the leases of an upload.
pub(crate) fn lease_owner(root: &Cid) -> String {
    format!("upload:{root}")
}

/// How well the cluster has replicated a part.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Absent,
    /// The part has a pin record, but not its minimum of copies.
    Lacking,
    /// The part has its minimum of copies, but not its target.
    Weak,
    Copied,
}

pub(super) struct Leases<'a> {
    cluster: &'a Cluster,
    pub owner: String,
    pool: Option<Pool>,
    /// How often each root occurs in unfinished nodes.
    needed: HashMap<Cid, usize>,
    renewed: Instant,
}

impl<'a> Leases<'a> {
    pub(super) fn new(cluster: &'a Cluster, root: Cid, pool: Option<Pool>) -> Self {
        Leases {
            cluster,
            owner: lease_owner(&root),
            pool,
            needed: HashMap::new(),
            renewed: time::now(),
        }
    }

    /// Notes roots for a later [`Leases::spread`], and leases those that the cluster knows.
    pub(super) async fn require(&mut self, roots: &[Cid]) -> Result<Vec<Presence>> {
        for root in roots {
            *self.needed.entry(*root).or_default() += 1;
        }

        // Lease before counting the copies, because their other pins may be removed at any time.
        let leased = self.take_known(roots).await?;
        let mut found = HashMap::new();
        if !leased.is_empty() {
            for (root, verdict) in leased.iter().zip(self.verdicts(&leased).await?) {
                found.insert(*root, self.presence(*root, verdict).await?);
            }
        }
        Ok(roots
            .iter()
            .map(|root| found.get(root).copied().unwrap_or(Presence::Absent))
            .collect())
    }

    /// Leases roots. This node holds what it stores of them until they are copied.
    pub(super) async fn take(&self, roots: &[Cid]) -> Result<()> {
        let expires_ms = self.cluster.expiry_in(LEASE_TTL).await?;
        let entries = Vec::from_iter(roots.iter().map(|root| self.entry(*root, expires_ms)));
        Ok(Box::pin(self.cluster.put_entries(entries, self.pool)).await?)
    }

    /// Replaces the leases of parts by one of their node.
    pub(super) async fn spread(&mut self, node: Cid, parts: Vec<Part>) -> Result<()> {
        let mut roots: Vec<Cid> = parts.iter().map(|part| part.root).collect();
        if self.verdicts(&roots).await?.contains(&Verdict::Unpinned) {
            return Err(UploadError::new(
                Kind::Conflict,
                "the pins of this upload were removed",
            ));
        }
        let entry = self.entry(node, self.cluster.expiry_in(LEASE_TTL).await?);
        Box::pin(self.cluster.hold_spread(entry, self.pool, parts)).await?;

        // If a holder has cut the node first, its parts are copied from these.
        let logged = Box::pin(self.cluster.locate(node)).await?.parts;
        if !logged.iter().map(|located| &located.part.root).eq(&roots) {
            return Ok(());
        }

        for root in &roots {
            self.needed.entry(*root).and_modify(|count| *count -= 1);
        }
        self.needed.retain(|_, count| *count > 0);
        roots.retain(|root| !self.needed.contains_key(root));
        Ok(Box::pin(
            self.cluster
                .release_pins(&Owner::Named(self.owner.clone()), Some(roots)),
        )
        .await?)
    }

    pub(crate) async fn renew_if_due(&mut self) -> Result<()> {
        if self.renewed.elapsed() >= RENEWAL_INTERVAL {
            let roots: Vec<Cid> = self.needed.keys().copied().collect();
            self.take_known(&roots).await?;
            self.renewed = time::now();
        }
        Ok(())
    }

    /// Leases and returns the roots that have a record.
    async fn take_known(&self, roots: &[Cid]) -> Result<Vec<Cid>> {
        let verdicts = self.verdicts(roots).await?;
        let mut known: BTreeMap<Cid, Verdict> = roots.iter().copied().zip(verdicts).collect();
        known.retain(|_, verdict| *verdict != Verdict::Unpinned);

        let mut others = Vec::new();
        for (root, verdict) in &known {
            if *verdict == Verdict::Copied || !self.take_if_spread(*root).await? {
                others.push(*root);
            }
        }

        self.take(&others).await?;
        Ok(known.into_keys().collect())
    }

    /// Leases a spread root without [`Leases::take`], by which this node would keep every part that
    /// passes through it until the whole root is copied. Returns whether it is spread.
    async fn take_if_spread(&self, root: Cid) -> Result<bool> {
        let located = Box::pin(self.cluster.locate(root)).await?.parts;
        if located.is_empty() {
            return Ok(false);
        }

        let parts = located.into_iter().map(|located| located.part).collect();
        let entry = self.entry(root, self.cluster.expiry_in(LEASE_TTL).await?);
        Box::pin(self.cluster.hold_spread(entry, self.pool, parts)).await?;
        Ok(true)
    }

    async fn presence(&self, root: Cid, verdict: Verdict) -> Result<Presence> {
        if verdict == Verdict::Copied {
            return Ok(Presence::Copied);
        }
        let status = Box::pin(self.cluster.pin_status(root)).await?;
        Ok(if status.as_ref().is_some_and(has_minimum) {
            Presence::Weak
        } else {
            Presence::Lacking
        })
    }

    async fn verdicts(&self, roots: &[Cid]) -> Result<Vec<Verdict>> {
        Ok(Box::pin(self.cluster.verdicts(roots.to_vec())).await?.each)
    }

    fn entry(&self, root: Cid, expires_ms: u64) -> Entry {
        Entry {
            expires_ms: Some(expires_ms),
            ..Entry::new(&self.owner, root)
        }
    }
}
