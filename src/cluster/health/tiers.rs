//! Alerts for problems that only a member sees, such as a failing S3 tier. It repeats them to the
//! leader, outside the log.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

use crate::base::PeerId;
use crate::cluster::link::{Link, RpcRequest, RpcResponse, pin_messages::CopiesRequest};
use crate::cluster::local::boot_ms;
use crate::cluster::model::{Certificate, alerts::Alert};

const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// A problem that is not repeated within this time is over.
const LIFETIME_MS: u64 = 10_000;
const MAX_CHARS: usize = 1_000;

/// On the leader: each member's problem, and when it was reported.
#[derive(Default)]
pub struct ReportedProblems(Mutex<BTreeMap<PeerId, (u64, String)>>);

impl ReportedProblems {
    /// Leechers hold no copies, and their number has no limit.
    pub fn record(&self, from: &Certificate, problem: &str) -> RpcResponse {
        if from.node.is_some() {
            let problem = problem
                .chars()
                .filter(|c| !c.is_control())
                .take(MAX_CHARS)
                .collect();
            self.0.lock().insert(from.peer, (boot_ms(), problem));
        }
        RpcResponse::Done
    }

    pub(super) fn alerts(&self, name: &str) -> Vec<Alert> {
        let (mut problems, now_ms) = (self.0.lock(), boot_ms());
        problems.retain(|_, (at_ms, _)| now_ms < *at_ms + LIFETIME_MS);
        let alerts = problems.iter().map(|(peer, (_, problem))| Alert {
            name: name.into(),
            peer: Some(*peer),
            message: format!("on {peer}, {problem}"),
            since_ms: 0,
        });
        alerts.collect()
    }
}

pub async fn report(link: Arc<Link>) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        if let Some(problem) = link
            .repo
            .blocks()
            .archive()
            .and_then(|archive| archive.problem())
        {
            // An older leader does not know the request; the member's own alert remains.
            let _ = link
                .call_leader(
                    RpcRequest::Copies(CopiesRequest::TierProblem(problem)),
                    REPORT_INTERVAL,
                )
                .await;
        }
    }
}
