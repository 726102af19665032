//! Sans-IO: refusals: a master's signed statements that it has not accepted a published task.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Keypair, Kind, Role};

use super::{
    Certificate, ClusterId, SpecError, TaskId,
    cert::{message, signed_by},
};

const TAG: &[u8] = b"ipfs-kit task refusal v1\0";

/// The content of a refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalBody {
    pub task: TaskId,
    /// After [`Kind::Busy`] the task may be accepted when it is published again.
    pub kind: Kind,
    pub message: String,
}

impl RefusalBody {
    /// Signs the refusal with a master's key.
    pub fn sign(self, certificate: Certificate, master: &Keypair) -> Result<Refusal, SpecError> {
        let signature = master
            .sign(&message(TAG, &self))
            .map_err(|_| SpecError::Forged {
                signer: certificate.peer,
            })?;
        Ok(Refusal {
            body: self,
            certificate,
            signature,
        })
    }
}

/// A refusal with its master's certificate and signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub body: RefusalBody,
    pub certificate: Certificate,
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl Refusal {
    /// Checks that a master of `cluster` signed the refusal.
    pub fn verify(&self, cluster: &ClusterId, now_ms: u64) -> Result<(), SpecError> {
        self.certificate.verify(cluster, now_ms)?;
        self.certificate.require(Role::Master)?;

        let is_signed = signed_by(
            &self.certificate.peer_key,
            &message(TAG, &self.body),
            &self.signature,
        );
        if is_signed {
            Ok(())
        } else {
            Err(SpecError::Forged {
                signer: self.certificate.peer,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ClusterKey, Subject};

    #[test]
    fn only_a_masters_unchanged_refusal_verifies() {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let cluster = ClusterKey::from_seed([9; 32]);
        let [good, of_worker, mut changed] =
            [Role::Master, Role::Worker, Role::Master].map(|role| {
                let certificate = cluster.certify(
                    Subject {
                        peer_key: key.public(),
                        node: None,
                        role,
                        epoch: 1,
                    },
                    0,
                );
                let body = RefusalBody {
                    task: TaskId([4; 32]),
                    kind: Kind::Busy,
                    message: "full".into(),
                };
                body.sign(certificate, &key).unwrap()
            });
        changed.body.kind = Kind::Denied;

        assert_eq!(
            [good, of_worker, changed].map(|one| one.verify(&cluster.id(), 5).is_ok()),
            [true, false, false]
        );
    }
}
