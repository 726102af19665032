//! Handles RPCs about the catalog of pins.

use std::time::Duration;

use ipfs_kit_base::{Kind, Role, spawn_blocking};
use ipfs_kit_cluster::{
    link::{
        LOG_TIMEOUT, Response, RpcResponse, ask,
        catalog_messages::{CatalogRequest, CatalogResponse, Site},
    },
    model::{Certificate, ClusterError, refused, storage},
    state::{
        Command, StateError,
        catalog::{Change, EntryId, PIN_AUTHORS_LEVEL, Progress},
        group::Copies,
        rows::Table,
    },
};

use super::{
    PinTracker, Replicator, listing,
    server::{check_capacity, check_role, id_within_limit},
    sites::Sites,
};

/// How long a change waits for the feature level, which a new cluster reaches moments after its
/// founding.
const LEVEL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long the last step to [`PIN_AUTHORS_LEVEL`] is awaited. A cluster stays before it for as long
/// as one master runs the previous release.
const LAST_LEVEL_TIMEOUT: Duration = Duration::from_millis(250);

/// Handles a request from a member. `tracker` is `None` unless this member is a master.
pub async fn answer(
    member: &Replicator,
    tracker: Option<&PinTracker>,
    from: &Certificate,
    request: CatalogRequest,
) -> Response {
    let response = match (request, tracker) {
        (CatalogRequest::Measure { cid, origins }, _) => {
            from.require(Role::Master)?;
            for peer in member.link.net.peers().connect_all(origins).await {
                member.data.hint(cid, peer);
            }

            let unreadable =
                || refused(Kind::Corrupt, format!("failed to read the blocks of {cid}"));
            let stored = member.data.stored_bytes(cid).await.ok_or_else(unreadable)?;
            CatalogResponse::Measure(stored.max(member.data.size_over_quota(cid).unwrap_or(0)))
        }
        (_, None) => return Ok(member.link.redirect()),
        (CatalogRequest::Change { change, id }, Some(tracker)) => {
            tracker.change(from, change, id).await?
        }
        (CatalogRequest::Site(site), Some(tracker)) => tracker.set_site(from, site).await?,
        (_, Some(tracker)) if !tracker.leads() || tracker.raft.read_barrier().await.is_err() => {
            return Ok(member.link.redirect());
        }
        (CatalogRequest::Details(cid), Some(tracker)) => {
            CatalogResponse::Details(listing::details(tracker, cid).await?)
        }
        (CatalogRequest::PinsOf(subjects), Some(tracker)) => {
            let has_authors = tracker.has_authors().await;
            CatalogResponse::PinsOf(listing::pins_of(tracker, &subjects, has_authors)?)
        }
        (CatalogRequest::List(query), Some(tracker)) => {
            CatalogResponse::List(listing::list(tracker, query).await?)
        }
        (CatalogRequest::Get(id), Some(tracker)) => CatalogResponse::Get(
            tracker
                .raft
                .state()
                .catalog()
                .get(&id)
                .map_err(storage)?
                .map(Box::new),
        ),
        (CatalogRequest::Requests(query), Some(tracker)) => {
            let state = tracker.raft.state().clone();
            let page = spawn_blocking(move || state.catalog().requests(&query)).await;
            CatalogResponse::Requests(page.map_err(|_| ClusterError::Stopped)?.map_err(storage)?)
        }
    };
    Ok(RpcResponse::Catalog(Box::new(response)))
}

impl PinTracker {
    pub fn leads(&self) -> bool {
        *self.raft.watch_leads().borrow()
    }

    /// Validates a change of the catalog and commits it. `id` deduplicates retries of the request.
    pub(super) async fn change(
        &self,
        from: &Certificate,
        change: Change,
        id: [u8; 16],
    ) -> Result<CatalogResponse, ClusterError> {
        check_role(from)?;
        if let Change::Put {
            pool: Some(pool), ..
        } = &change
        {
            check_capacity(self, pool.checked()?)?;
        }
        if let Change::Spread {
            hold: Some(hold), ..
        } = &change
            && let Some(pool) = hold.1
        {
            check_capacity(self, pool.checked()?)?;
        }
        if let Change::Edit(edit) = &change
            && let Some(pool) = edit.pool
        {
            check_capacity(self, pool.checked()?)?;
        }

        self.require_level(change.level()).await?;
        self.settle_before_removal(&change).await?;

        let adds = matches!(change, Change::Put { .. } | Change::Request { .. });
        if adds || matches!(change, Change::Update { .. } | Change::Edit(_)) {
            self.progress
                .origins()
                .adding(from.peer, self.raft.applied());
        }

        self.link
            .propose_as(
                id_within_limit(self, id, adds)?,
                Command::Catalog(Box::new(change)),
                LOG_TIMEOUT,
            )
            .await?;
        Ok(CatalogResponse::Done)
    }

    /// Completes the pending updates of the pins that `change` removes, if their new roots are
    /// copied.
    ///
    /// Removing a pin with a pending update restores its old root. That is meant only for a new
    /// root that could not be copied, but the leader notices complete copies with a delay.
    async fn settle_before_removal(&self, change: &Change) -> Result<(), ClusterError> {
        let (ids, name) = match change {
            Change::Remove(ids) => (ids.clone(), None),
            Change::Withdraw(pins) => (pins.iter().map(|pin| pin.id.clone()).collect(), None),
            Change::Unpin { owner, cids, name } => (
                cids.iter().map(|cid| EntryId::new(owner, cid)).collect(),
                name.as_deref(),
            ),
            _ => return Ok(()),
        };

        if self
            .raft
            .state()
            .catalog()
            .pending(1)
            .map_err(storage)?
            .is_empty()
        {
            return Ok(());
        }

        let mut updated = Vec::new();
        for id in &ids {
            let pins = self
                .raft
                .state()
                .catalog()
                .pins_at(id, name)
                .map_err(storage)?;
            updated.extend(
                pins.into_iter()
                    .filter(|pin| pin.is_replacement() && pin.request.is_none()),
            );
        }

        for pin in updated {
            let call = ask::StatusOfPin(pin.cid);
            let status = self.link.ask_next_leader(call, LOG_TIMEOUT).await?;
            if status.is_some_and(|status| status.can_replace()) {
                let progress = Progress {
                    is_complete: true,
                    ..Progress::default()
                };
                let settle = Change::Settle {
                    id: pin.id,
                    cid: pin.cid,
                    progress,
                };
                self.link
                    .propose_one(Command::Catalog(Box::new(settle)), LOG_TIMEOUT)
                    .await?;
            }
        }
        Ok(())
    }

    /// Moves roots to another pool if new default copy counts have changed which of their holds
    /// asks for the most copies. `checked` remembers the defaults for which this leader has done
    /// so.
    pub(super) async fn follow_settings(
        &self,
        checked: &mut Option<Copies>,
    ) -> Result<(), ClusterError> {
        let state = self.raft.state();
        let settings = state.catalog().default_copies().map_err(storage)?;
        if *checked == Some(settings) || state.catalog().pools().map_err(storage)?.is_empty() {
            *checked = Some(settings);
            return Ok(());
        }

        let mut cursor = Vec::new();
        loop {
            let Some(roots) = state
                .catalog()
                .misplaced_roots(&mut cursor)
                .map_err(storage)?
            else {
                break;
            };
            if !roots.is_empty() {
                self.link
                    .propose_one(
                        Command::Catalog(Box::new(Change::Derive(roots))),
                        LOG_TIMEOUT,
                    )
                    .await?;
            }
            tokio::task::yield_now().await;
        }

        *checked = Some(settings);
        Ok(())
    }

    /// Stores the caller's zone and capacity, unless they are close to the stored ones.
    async fn set_site(
        &self,
        from: &Certificate,
        site: Site,
    ) -> Result<CatalogResponse, ClusterError> {
        let key = Sites::key(
            from.node
                .ok_or_else(|| refused(Kind::Denied, "leechers hold no copies"))?,
        );

        let known = self.link.row::<Sites>(&key, LOG_TIMEOUT).await?;
        if !known.is_some_and(|known| known.is_close_to(&site)) {
            let command = Command::Write {
                writes: vec![Sites::write(&key, Some(&site))],
                now_ms: self.link.clock.confirmed_ms(),
            };
            self.link.propose_one(command, LOG_TIMEOUT).await?;
        }
        Ok(CatalogResponse::Done)
    }

    /// Whether pins can have authors. It waits for a new cluster to raise its level.
    async fn has_authors(&self) -> bool {
        let last_step = self.require_level(PIN_AUTHORS_LEVEL);
        let reached = tokio::time::timeout(LAST_LEVEL_TIMEOUT, last_step).await;
        matches!(reached, Ok(Ok(())))
    }

    /// Fails unless the cluster reaches the feature level `needed` within [`LEVEL_TIMEOUT`].
    pub(super) async fn require_level(&self, needed: u32) -> Result<(), ClusterError> {
        let mut status = self.raft.watch();
        let state = self.raft.state();
        let reached = status.wait_for(|_| state.level().is_ok_and(|level| level >= needed));

        let too_old = |_| {
            refused(
                Kind::Conflict,
                "the cluster can store this once all its masters are upgraded",
            )
        };
        tokio::time::timeout(LEVEL_TIMEOUT, reached)
            .await
            .map_err(too_old)?
            .map(drop)
            .map_err(|_| ClusterError::Stopped)
    }

    /// The command that removes expired entries, if there are any.
    pub(super) fn expiry(&self) -> Result<Option<Command>, StateError> {
        let now_ms = self.link.clock.confirmed_ms();
        let expired = self.raft.state().catalog().expired(now_ms, 1)?;
        Ok(expired
            .first()
            .map(|_| Command::Catalog(Box::new(Change::Expire { now_ms }))))
    }
}
