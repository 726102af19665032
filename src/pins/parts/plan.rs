//! The leader's answer to a holder that is about to copy a DAG of several blocks.

use ipfs_kit_cluster::{
    link::part_messages::{CopyPlan, CutPlan},
    model::{ClusterError, storage},
    state::{PinId, group::Group},
};

use super::MAX_DEPTH;
use crate::{PinTracker, status::RootCopies};

impl PinTracker {
    pub(super) fn copy_plan(&self, id: &PinId) -> Result<CopyPlan, ClusterError> {
        let state = self.raft.state();
        let mut plan = CopyPlan {
            quota: self.quota(id).map_err(storage)?,
            ..CopyPlan::default()
        };

        // Task results are never cut: each has already fitted on one worker.
        let Some(pin) = state
            .pin(id)
            .map_err(storage)?
            .filter(|pin| pin.task.is_none())
        else {
            return Ok(plan);
        };
        plan.is_spread = state.catalog().spread(&pin.cid).map_err(storage)?.is_some();

        let above = self.roots_above(pin.cid).map_err(storage)?;
        if let Some(whole) = above.first()
            && let Some(spread) = state.catalog().spread(whole).map_err(storage)?
        {
            plan.part_of = spread
                .parts
                .into_iter()
                .find(|part| part.root == pin.cid)
                .map(|part| (*whole, part));
        }

        if above.len() < MAX_DEPTH
            && let Some(limits) = self.part_limits(Group::of(id).pool).map_err(storage)?
        {
            let has_whole_copy = RootCopies::new(self)?.status(pin.cid)?.complete() > 0;
            plan.cut = Some(CutPlan {
                above: if above.is_empty() {
                    limits.whole_pin()
                } else {
                    limits.whole_part()
                },
                prefers_whole: has_whole_copy || (above.is_empty() && !limits.can_share),
                limits,
            });
        }
        Ok(plan)
    }
}
