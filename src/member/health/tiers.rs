//! Alerts for problems that only the affected member sees, such as a failing S3 tier. The member
//! reports them to the leader periodically, outside the Raft log.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

use ipfs_kit_base::PeerId;
use ipfs_kit_cluster::{
    link::{Link, RpcResponse, ask},
    local::boot_ms,
    model::{Certificate, alerts::Alert},
};

const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// A problem that is not reported again within this time counts as resolved.
const REPORT_TTL_MS: u64 = 10_000;
const MAX_PROBLEM_CHARS: usize = 1_000;

/// On the leader: each member's problem, and when it was reported.
#[derive(Default)]
pub(crate) struct ReportedProblems(Mutex<BTreeMap<PeerId, (u64, String)>>);

impl ReportedProblems {
    /// Records a member's problem. Leechers are ignored: they hold no copies, and their number is
    /// unbounded.
    pub(crate) fn record(&self, from: &Certificate, problem: &str) -> RpcResponse {
        if from.node.is_some() {
            let problem = problem
                .chars()
                .filter(|c| !c.is_control())
                .take(MAX_PROBLEM_CHARS)
                .collect();
            self.0.lock().insert(from.peer, (boot_ms(), problem));
        }
        RpcResponse::Done
    }

    /// An alert called `name` for each member with a current problem.
    pub(super) fn alerts(&self, name: &str) -> Vec<Alert> {
        let mut problems = self.0.lock();
        let now_ms = boot_ms();
        problems.retain(|_, (at_ms, _)| now_ms < *at_ms + REPORT_TTL_MS);

        let alerts = problems.iter().map(|(peer, (_, problem))| Alert {
            name: name.into(),
            peer: Some(*peer),
            message: format!("on {peer}, {problem}"),
            since_ms: 0,
        });
        alerts.collect()
    }
}

/// Reports the problem of this member's tier to the leader, whenever there is one.
pub(crate) async fn report(link: Arc<Link>) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;

        if let Some(problem) = link
            .repo
            .blocks()
            .archive()
            .and_then(|archive| archive.problem())
        {
            let _ = link
                .ask_leader(ask::TierProblem(problem), REPORT_INTERVAL)
                .await;
        }
    }
}
