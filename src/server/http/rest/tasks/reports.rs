//! Sans-IO: makes the replies about a task from its record or its receipts.

use std::collections::HashMap;

use ipfs_kit_base::PeerId;
use ipfs_kit_cluster::{Receipt, ReceiptBody, TaskRecord, TaskState, model::handlers};
use ipfs_kit_member::batches::Accepted;

use super::{TaskReply, TaskReport};

/// The start of the names of parameters that steer the cluster.
const OWN_PREFIX: &str = "ipfs-kit.";

/// The texts of peer ids, which take long to make. The tasks of a reply name the same few.
#[derive(Default)]
pub(crate) struct PeerNames(HashMap<PeerId, String>);

impl PeerNames {
    fn of(&mut self, peer: PeerId) -> String {
        let name = self.0.entry(peer).or_insert_with(|| peer.to_string());
        name.clone()
    }
}

impl From<TaskReply> for TaskReport {
    fn from(task: TaskReply) -> Self {
        TaskReport {
            task,
            ..TaskReport::default()
        }
    }
}

impl From<TaskRecord> for TaskReport {
    fn from(record: TaskRecord) -> Self {
        record_report(record, &mut PeerNames::default())
    }
}

pub(crate) fn accepted_report(accepted: Accepted, names: &mut PeerNames) -> TaskReport {
    let (accepted, outcome) = match accepted {
        Accepted::Record(record) => return record_report(*record, names),
        Accepted::Receipts { accepted, outcome } => (accepted, outcome),
    };

    let latest = outcome.as_ref().unwrap_or(&accepted);
    let mut report = body_report(latest.body(), latest.signer(), names);
    if let ReceiptBody::Accepted { log_index, .. } = accepted.body() {
        report.task.accepted_index = Some(*log_index);
        report.task.accepted_by = Some(names.of(accepted.signer()));
    }
    report
}

pub(crate) fn receipt_report(receipt: &Receipt) -> TaskReport {
    let signer = receipt.certificate.peer;
    body_report(&receipt.body, signer, &mut PeerNames::default())
}

fn body_report(body: &ReceiptBody, signer: PeerId, names: &mut PeerNames) -> TaskReport {
    let signer = Some(names.of(signer));
    match body {
        ReceiptBody::Accepted { task, log_index } => TaskReport::from(TaskReply {
            id: task.to_string(),
            state: TaskState::Pending.to_string(),
            accepted_index: Some(*log_index),
            accepted_by: signer,
            ..TaskReply::default()
        }),
        ReceiptBody::Outcome {
            task,
            state,
            result,
            worker,
            error,
            log_index,
            value,
        } => TaskReport {
            task: TaskReply {
                id: task.to_string(),
                state: state.to_string(),
                worker: worker.map(|peer| names.of(peer)),
                result: result.map(|c| c.to_string()),
                error: error.clone(),
                outcome_index: Some(*log_index),
                outcome_by: signer,
                ..TaskReply::default()
            },
            value: value.clone(),
            ..TaskReport::default()
        },
    }
}

fn record_report(record: TaskRecord, names: &mut PeerNames) -> TaskReport {
    let mut spec = record.spec;
    let needs = handlers::own_needs(&spec.params);
    let args = spec.args();
    spec.params.retain(|name, _| !name.starts_with(OWN_PREFIX));

    TaskReport {
        task: TaskReply {
            id: record.id.to_string(),
            state: record.state.to_string(),
            kind: Some(spec.kind),
            input: spec.input.map(|c| c.to_string()),
            worker: record.worker.map(|peer| names.of(peer)),
            result: record.result.map(|c| c.to_string()),
            error: record.error,
            attempts: Some(record.attempts),
            fence: record.fence.map(|fence| fence.to_string()),
            accepted_index: Some(record.accepted_index),
            accepted_by: None,
            outcome_index: record.state.is_final().then_some(record.changed_index),
            outcome_by: None,
        },
        waiting: None,
        changed_index: Some(record.changed_index),
        changed_ms: Some(record.changed_ms),
        accepted_ms: Some(record.accepted_ms),
        expires_ms: Some(spec.not_after_ms),
        author: Some(names.of(spec.author)),
        needs,
        params: spec.params,
        args,
        value: record.value,
    }
}
