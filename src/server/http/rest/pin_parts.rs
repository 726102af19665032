//! The parts of a spread pin in its status, with the paths that are at risk.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, OrderBy};
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_member::parts::PartsSummary;

/// The time limit for each directory block, which may itself be lost.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PATHS: usize = 1_000;

/// The parts in which a large pin is kept.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartsReply {
    /// Number of parts
    pub total: u64,
    /// Members with a complete copy of any part
    pub members: u64,
    /// Parts with fewer copies than the pin's target
    pub lacking: u64,
    /// Files and folders with data in those parts, the fewest copies first; not looked up while
    /// waiting
    pub at_risk: Vec<PathAtRisk>,
    /// Whether more paths are at risk than are listed
    pub more_at_risk: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PathAtRisk {
    /// Path below the root; `/` is the root itself
    pub path: String,
    /// Complete copies of the path's least replicated part, on reachable members
    pub copies: usize,
}

impl PartsReply {
    pub(super) fn without_paths(summary: &PartsSummary) -> Self {
        let PartsSummary {
            total,
            members,
            lacking,
            ..
        } = *summary;
        PartsReply {
            total,
            members,
            lacking,
            at_risk: Vec::new(),
            more_at_risk: lacking > 0,
        }
    }

    pub(super) async fn with_paths(content: &Content, root: Cid, summary: &PartsSummary) -> Self {
        let content = content.with_timeout(BLOCK_TIMEOUT);
        let lookups = summary
            .at_risk
            .iter()
            .map(|part| content.paths_in_part(root, &part.route, &part.holders));
        let found = join_all(lookups).await;

        // The least replicated parts come first, so each path keeps its lowest count.
        let mut copies_by_path = BTreeMap::new();
        for (part, paths) in summary.at_risk.iter().zip(found) {
            for path in paths {
                copies_by_path.entry(path).or_insert(part.holders.len());
            }
        }

        let mut at_risk: Vec<_> = copies_by_path
            .into_iter()
            .map(|(path, copies)| PathAtRisk { path, copies })
            .collect();
        at_risk.order_by_key(|path| path.copies);

        let more_at_risk =
            at_risk.len() > MAX_PATHS || summary.lacking > summary.at_risk.len() as u64;
        at_risk.truncate(MAX_PATHS);
        PartsReply {
            at_risk,
            more_at_risk,
            ..PartsReply::without_paths(summary)
        }
    }
}
