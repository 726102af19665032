//! A member's copies of the pins that the masters forgot, as after a restore from an older backup.
//! The member holds and reports them until a master says to release them. Start with [`report`].

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::{Cid, Codec, dag::parts::is_manifest, time, units::plural};
use ipfs_kit_cluster::{
    link::{
        Link, ask,
        space_messages::{ForgottenPage, ForgottenRoot, Verdict},
    },
    model::{ClusterError, storage},
};
use ipfs_kit_store::pins::BlockClass;

use super::space::verdicts;

const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two checks is this multiple of the last one's duration.
const PAUSE_FACTOR: u32 = 10;
/// The number of CIDs in an alert.
const NAMED_ROOTS: usize = 3;

/// The forgotten roots that follow `after`. It first ends the holds on those that the current log
/// pins: if they are unpinned later, that is intended.
pub async fn page(link: &Link, after: Option<Cid>) -> Result<ForgottenPage, ClusterError> {
    let pins = link.repo.pins();
    let mut pages = pins.roots(BlockClass::Held).after(after);
    let Some(rows) = pages.next().await.map_err(storage)? else {
        return Ok(ForgottenPage::default());
    };
    let next = rows.last().map(|row| row.root);

    let verdicts = verdicts(link, rows.iter().map(|row| row.root).collect()).await?;
    let mut roots = Vec::new();
    let mut pinned = Vec::new();
    for (row, verdict) in std::iter::zip(rows, verdicts.each) {
        if verdict == Verdict::Unpinned {
            roots.push(ForgottenRoot {
                root: row.root,
                was_pinned: row.was_pinned(),
            });
        } else {
            pinned.push(row);
        }
    }

    pins.unlist(BlockClass::Held, &pinned)
        .await
        .map_err(storage)?;
    Ok(ForgottenPage { roots, next })
}

/// The forgotten roots that were pins or their parts. Like [`page`], it ends needless holds.
pub async fn check(link: &Link) -> Result<Vec<Cid>, ClusterError> {
    let mut former_pins = Vec::new();
    let mut after = None;

    loop {
        let ForgottenPage { roots, next } = page(link, after).await?;
        let pins = roots.iter().filter(|root| root.was_pinned);
        former_pins.extend(pins.map(|pin| pin.root));

        after = next;
        if after.is_none() {
            return Ok(former_pins);
        }
    }
}

/// Tells the leader of this member's forgotten copies, for as long as it has any.
pub async fn report(link: Arc<Link>) {
    let mut checked_history = None;
    let mut next_check = time::now();
    let mut problem = None;

    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;

        // Copies are forgotten only when the history changes.
        let history = link.repo.pins().history().unwrap_or_default();
        let is_in_doubt = problem.is_some() || history != checked_history;
        let started = time::now();
        if is_in_doubt && started >= next_check {
            match Box::pin(check(&link)).await {
                Ok(roots) => {
                    problem = describe(&roots);
                    checked_history = history;
                    next_check = time::now() + started.elapsed() * PAUSE_FACTOR;
                }
                Err(error) => debug!(%error, "failed to check the forgotten copies; will retry"),
            }
        }

        if let Some(problem) = &problem {
            let call = ask::ForgottenProblem(problem.clone());
            let _ = link.ask_leader(call, REPORT_INTERVAL).await;
        }
    }
}

fn describe(roots: &[Cid]) -> Option<String> {
    if roots.is_empty() {
        return None;
    }

    // Users know neither the manifests of parts nor, as a rule, raw blocks.
    let known = roots
        .iter()
        .filter(|root| !is_manifest(root) && root.codec() != Codec::Raw.code());
    let examples = Vec::from_iter(known.take(NAMED_ROOTS).map(Cid::to_string)).join(", ");
    let examples = if examples.is_empty() {
        examples
    } else {
        format!(", such as {examples}")
    };

    Some(format!(
        "the masters forgot {} or parts of pins{examples}: pin them again with \
         `ipfs-kit cluster pin restore --forgotten`, which `--list` only lists, or delete them with \
         `ipfs-kit cluster gc --forgotten`",
        plural(roots.len(), "pin")
    ))
}
