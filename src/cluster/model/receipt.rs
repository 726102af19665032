//! Sans-IO: receipts: a master's signed statements that a task was accepted or has ended.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Keypair, PeerId, Role};

use super::{
    Certificate, ClusterId, SpecError, TaskId, TaskRecord, TaskState, TaskValue,
    batch::signed_or_proven, cert::message,
};

pub(super) const TAG: &[u8] = b"ipfs-kit task receipt v1\0";

/// The content of a receipt.
// Receipts are few and short-lived: a box would cost more than the memory it saves.
#[allow(clippy::large_enum_variant)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiptBody {
    /// The task is in the log: it will end even if this master fails.
    Accepted {
        /// The task.
        task: TaskId,
        /// The log index.
        log_index: u64,
    },
    /// The task has ended.
    Outcome {
        /// The task.
        task: TaskId,
        /// The task's final state.
        state: TaskState,
        /// The root of the task's result.
        result: Option<Cid>,
        /// The member that ran the task.
        worker: Option<PeerId>,
        /// Why the task failed.
        error: Option<String>,
        /// The log index.
        log_index: u64,
        /// What the task has returned.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<TaskValue>,
    },
}

impl ReceiptBody {
    /// The receipt's task.
    pub fn task(&self) -> TaskId {
        match self {
            ReceiptBody::Accepted { task, .. } | ReceiptBody::Outcome { task, .. } => *task,
        }
    }

    /// The outcome of a task that has ended, else its acceptance.
    pub fn of(record: &TaskRecord) -> Self {
        if record.state.is_final() {
            ReceiptBody::Outcome {
                task: record.id,
                state: record.state,
                result: record.result,
                worker: record.worker,
                error: record.error.clone(),
                log_index: record.changed_index,
                value: record.value.clone(),
            }
        } else {
            ReceiptBody::accepted(record)
        }
    }

    /// The acceptance of a task.
    pub fn accepted(record: &TaskRecord) -> Self {
        ReceiptBody::Accepted {
            task: record.id,
            log_index: record.accepted_index,
        }
    }

    /// Signs the receipt with a master's key.
    pub fn sign(self, certificate: Certificate, master: &Keypair) -> Result<Receipt, SpecError> {
        let signer = master.public().to_peer_id();
        let signature = master
            .sign(&message(TAG, &self))
            .map_err(|_| SpecError::Forged { signer })?;
        Ok(Receipt {
            body: self,
            certificate,
            signature,
        })
    }
}

/// A receipt with its master's certificate and signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The signed content.
    pub body: ReceiptBody,
    /// The master's certificate.
    pub certificate: Certificate,
    /// The master's signature over the body, or the proof that it is part of a batch that the
    /// master has signed.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl Receipt {
    /// Checks that a master of `cluster` signed the receipt.
    pub fn verify(&self, cluster: &ClusterId, now_ms: u64) -> Result<(), SpecError> {
        self.certificate.verify(cluster, now_ms)?;
        self.certificate.require(Role::Master)?;

        if !signed_or_proven(
            &self.certificate.peer_key,
            &message(TAG, &self.body),
            &self.signature,
        ) {
            return Err(SpecError::Forged {
                signer: self.certificate.peer,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::cbor;

    use super::*;
    use crate::model::{ClusterKey, Subject, spec::tests::cid};

    fn sample(role: Role) -> (ClusterKey, Receipt) {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let cluster = ClusterKey::from_seed([9; 32]);
        let certificate = cluster.certify(
            Subject {
                peer_key: key.public(),
                node: None,
                role,
                epoch: 1,
            },
            0,
        );

        let body = ReceiptBody::Outcome {
            task: TaskId([4; 32]),
            state: TaskState::Completed,
            result: Some(cid("result")),
            worker: Some(key.public().to_peer_id()),
            error: None,
            log_index: 12,
            value: None,
        };
        (cluster, body.sign(certificate, &key).unwrap())
    }

    #[test]
    fn only_a_masters_receipt_verifies() {
        let (cluster, receipt) = sample(Role::Master);
        receipt.verify(&cluster.id(), 5).unwrap();

        let back: Receipt = cbor::from_slice(&cbor::to_vec(&receipt), 8 * 1024).unwrap();
        assert_eq!(back, receipt);
        assert!(
            receipt
                .verify(&ClusterKey::from_seed([8; 32]).id(), 5)
                .is_err()
        );

        let (cluster, workers) = sample(Role::Worker);
        assert!(workers.verify(&cluster.id(), 5).is_err());
    }

    #[test]
    fn a_change_of_any_field_invalidates_the_signature() {
        let (cluster, good) = sample(Role::Master);
        let ReceiptBody::Outcome {
            task,
            state,
            result,
            worker,
            error,
            log_index,
            ..
        } = good.body.clone()
        else {
            unreachable!()
        };
        let make = |task, state, result, worker, error, log_index| {
            let body = ReceiptBody::Outcome {
                task,
                state,
                result,
                worker,
                error,
                log_index,
                value: None,
            };
            Receipt {
                body,
                ..good.clone()
            }
        };

        let mut with_value = good.clone();
        if let ReceiptBody::Outcome { value, .. } = &mut with_value.body {
            *value = "1".parse().ok();
        }
        let bad = [
            with_value,
            make(
                TaskId([5; 32]),
                state,
                result,
                worker,
                error.clone(),
                log_index,
            ),
            make(
                task,
                TaskState::Failed,
                result,
                worker,
                error.clone(),
                log_index,
            ),
            make(
                task,
                state,
                Some(cid("other")),
                worker,
                error.clone(),
                log_index,
            ),
            make(task, state, result, None, error.clone(), log_index),
            make(task, state, result, worker, Some("x".into()), log_index),
            make(task, state, result, worker, error, 13),
            Receipt {
                body: ReceiptBody::Accepted { task, log_index },
                ..good.clone()
            },
            Receipt {
                signature: Vec::new(),
                ..good.clone()
            },
        ];

        for (i, receipt) in bad.iter().enumerate() {
            assert!(receipt.verify(&cluster.id(), 5).is_err(), "change {i}");
        }
    }
}
