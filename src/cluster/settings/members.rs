//! Cluster-wide values for node settings. Masters read them from the log, other members poll the
//! leader. All cache the values in their repo, so that they apply at the next start before a master
//! is reached.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast::{Receiver, error::RecvError};

use ipfs_kit_base::{
    CollectMap, HasKind, Role,
    retry::{self, Retry},
};

use super::{KEY, feed::ValueFeed, own_keys, read};
use crate::link::RpcResponse;
use crate::model::ClusterError;
use crate::raft::State;
use crate::{
    link::ask,
    state::{Event, StateError},
};

pub use crate::local::member_values::MemberValues;

/// How long the leader's answer may wait for a change, in milliseconds.
const WAIT_MS: u32 = 20_000;
/// The time that a call may take in addition to [`WAIT_MS`].
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a leecher asks; there may be thousands.
const LEECHER_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Follows the log on a master.
pub async fn follow_log(feed: Arc<ValueFeed>) {
    let Some(master) = &feed.link.master else {
        return;
    };

    let mut events = master.raft.events();
    loop {
        match values(master.raft.state()) {
            Ok(values) => drop(feed.logged.send_replace(Some(values))),
            Err(e) => {
                error!(kind = ?e.kind(), "failed to read the cluster's settings: {e}");
                return;
            }
        }
        if !changed(&mut events).await {
            return;
        }
    }
}

/// Waits for a change of the settings; false when the node stops.
async fn changed(events: &mut Receiver<(u64, Event)>) -> bool {
    loop {
        match events.recv().await {
            Ok((_, Event::SettingChanged { key, .. })) if key == KEY => return true,
            Ok((_, Event::Reloaded)) | Err(RecvError::Lagged(_)) => return true,
            Ok(_) => {}
            Err(RecvError::Closed) => return false,
        }
    }
}

/// Answers a member that knows the revision `known`, as soon as the revision differs. After
/// `wait_ms` the values are sent anyway, because a restored cluster reuses revision numbers.
pub async fn answer(
    feed: &ValueFeed,
    known: Option<u64>,
    wait_ms: u32,
) -> Result<RpcResponse, ClusterError> {
    let mut values = feed.logged.subscribe();
    let new = values.wait_for(|values| {
        values
            .as_ref()
            .is_some_and(|values| Some(values.revision) != known)
    });
    let mut leads = feed.link.master("serve settings")?.raft.watch_leads();
    let wait = Duration::from_millis(u64::from(wait_ms.min(WAIT_MS)));

    let new = tokio::select! {
        biased;
        new = new => new.map_err(|_| ClusterError::Stopped)?.clone(),
        lost = leads.wait_for(|leads| !leads) => {
            lost.map(|_| None).map_err(|_| ClusterError::Stopped)?
        }
        () = tokio::time::sleep(wait) => feed.logged.borrow().clone(),
    };
    Ok(new.map_or(RpcResponse::Done, |values| {
        RpcResponse::MemberValues(Box::new(values))
    }))
}

/// Polls the leader for the cluster's values, and applies them to this member.
pub async fn follow(feed: Arc<ValueFeed>) {
    let is_leecher = feed.link.role == Role::Leecher;
    let mut known = None;
    let mut retry = Retry::new(retry::BACKGROUND);

    loop {
        let wait_ms = if is_leecher { 0 } else { WAIT_MS };
        let response = feed
            .link
            .ask_leader(
                ask::Values(known, wait_ms),
                Duration::from_millis(wait_ms.into()) + CALL_TIMEOUT,
            )
            .await;
        if response.is_ok() {
            retry.reset();
        }

        let pause = match response {
            Ok(values) => {
                known = Some(values.revision);
                adopt(&feed, values);
                Duration::ZERO
            }

            Err(e) => {
                debug!("failed to get the cluster's settings from the leader: {e}");
                retry.next_delay()
            }
        };
        tokio::time::sleep(if is_leecher {
            LEECHER_POLL_INTERVAL
        } else {
            pause
        })
        .await;
    }
}

fn values(state: &State) -> Result<MemberValues, StateError> {
    let document = read(state)?;
    let member_values = document
        .values
        .into_iter()
        .filter(|(name, _)| !own_keys().any(|key| key.name == name));
    Ok(MemberValues {
        revision: document.revision,
        values: member_values.collect_map(),
    })
}

fn adopt(feed: &ValueFeed, values: MemberValues) {
    if *feed.adopted.borrow() != values {
        feed.link.while_member(|| {
            if let Err(e) = values.save(feed.link.repo.dir()) {
                warn!(
                    "failed to save the cluster's settings; the next start may use old values: {e}"
                );
            }
            feed.adopted.send_replace(values);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::member_file;

    #[test]
    fn values_are_kept_in_the_repo() {
        let repo = tempfile::tempdir().unwrap();
        assert_eq!(
            MemberValues::load(repo.path()).unwrap(),
            MemberValues::default()
        );

        let values = MemberValues {
            revision: 7,
            values: [("network.upload".into(), (1 << 20, 3))].into(),
        };
        values.save(repo.path()).unwrap();
        assert_eq!(MemberValues::load(repo.path()).unwrap(), values);

        std::fs::write(MemberValues::path(repo.path()), "{\"revision\": ").unwrap();
        let damaged = MemberValues::load(repo.path()).unwrap_err();
        assert!(damaged.to_string().contains("settings.json"), "{damaged}");

        member_file::remove(repo.path()).unwrap();
        assert!(
            !MemberValues::path(repo.path()).exists(),
            "they end with the membership"
        );
    }
}
