//! Sans-IO: task specs, signed by their authors.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, Keypair, PeerId, Role, id_text};

use super::{
    Certificate, ClusterId, Needs, SpecError, TaskId, TaskValue, batch::signed_or_proven,
    cert::message, value::MAX_VALUE_BYTES,
};

const TAG: &[u8] = b"ipfs-kit task spec v1\0";

/// The built-in kind that pins its input on the worker.
pub const PIN_KIND: &str = "pin";

/// Longest time to a spec's deadline, in milliseconds (24 hours).
pub const MAX_LIFE_MS: u64 = 24 * 3600 * 1000;
/// How far a receiver's clock may be behind the author's, in milliseconds.
pub const CLOCK_SKEW_MS: u64 = 60_000;
/// The largest encoded signed spec, in bytes.
pub(crate) const MAX_SPEC_BYTES: usize = 32 * 1024;
/// The longest kind, in bytes.
pub const MAX_KIND_BYTES: usize = 64;
/// The most parameters a spec may carry.
pub(crate) const MAX_PARAMS: usize = 32;
/// All parameters' names and values together, apart from the value of [`ARGS`], in bytes.
pub(crate) const MAX_PARAM_BYTES: usize = 8 * 1024;

/// The parameter that has a task's arguments, as the text of a [`TaskValue`].
pub const ARGS: &str = "ipfs-kit.args";

/// The parameter that names a CID whose holders should run the task, if that is not the input
/// itself.
pub const NEAR: &str = "ipfs-kit.near";

/// The parameter of a task that is one of many, for which throughput counts and not latency. Its
/// value is empty.
pub const BULK: &str = "ipfs-kit.bulk";

/// The parameter of a job's task. Its author asks a master for the outcome and the worker for the
/// result, so neither is published. Its value is empty.
pub const IN_JOB: &str = "ipfs-kit.job";
/// The parameter that names the token which submitted a task, if that token cannot read the tasks
/// of others.
pub const SUBMITTER: &str = "ipfs-kit.submitter";
/// The parameter that the leader adds to an assignment that is not the task's first. Its value is
/// empty.
pub const RETRY: &str = "ipfs-kit.retry";

/// A task to run. Its hash is the task's id, so a spec that arrives twice is one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskSpec {
    /// The cluster that the task is meant for.
    pub cluster: ClusterId,
    /// The peer that submits and signs the task.
    pub author: PeerId,
    /// Random, so that two equal tasks have different ids. See [`TaskSpec::created_ms`] for
    /// its first half.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 16],
    /// The kind of work: lower-case letters, digits, `-`, `_` and `.`, at most 64 bytes.
    pub kind: String,
    /// The content to work on.
    pub input: Option<Cid>,
    /// Parameters of the kind; at most 32, 8 KiB in all. The arguments come on top.
    pub params: BTreeMap<String, String>,
    /// The deadline for acceptance and completion, in milliseconds since 1970; at most 24 hours
    /// ahead.
    pub not_after_ms: u64,
    /// Tasks with a higher priority are assigned first.
    pub priority: u8,
}

impl TaskSpec {
    /// The task's id.
    pub fn id(&self) -> TaskId {
        TaskId(Sha256::digest(message(TAG, self)).into())
    }

    /// The task's arguments.
    pub fn args(&self) -> Option<TaskValue> {
        self.params.get(ARGS)?.parse().ok()
    }

    /// The content whose holders should run the task: the parameter [`NEAR`], or else the input.
    pub fn near(&self) -> Option<Cid> {
        self.params
            .get(NEAR)
            .and_then(|cid| id_text::decode(cid).ok())
            .or(self.input)
    }

    /// When the task was created, in milliseconds since 1970, if the spec states that: its nonce
    /// then begins with this time, as a big-endian u64 at most 24 hours before the deadline.
    pub(crate) fn created_ms(&self) -> Option<u64> {
        let created_ms = u64::from_be_bytes(*self.nonce.first_chunk()?);
        (self.not_after_ms.checked_sub(created_ms)? <= MAX_LIFE_MS).then_some(created_ms)
    }

    /// States the time of the task's creation, so that a full history can drop it early.
    pub fn created_at(mut self, now_ms: u64) -> Self {
        self.nonce[..8].copy_from_slice(&now_ms.to_be_bytes());
        self
    }

    /// The size of the parameters' names and values.
    pub(crate) fn param_bytes(&self) -> usize {
        self.params
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum()
    }

    /// Checks the limits that need no key and no clock.
    pub fn check_shape(&self) -> Result<(), SpecError> {
        if let Some(Err(why)) = self.params.get(ARGS).map(|json| json.parse::<TaskValue>()) {
            return Err(SpecError::Malformed {
                why: format!("invalid args: {why}"),
            });
        }

        self.check_sizes()?;
        Needs::of(&self.params)
            .map(drop)
            .map_err(|why| SpecError::Malformed {
                why: format!("invalid needs: {why}"),
            })
    }

    /// The checks of the state machine. Masters of all versions must agree on them, so a limit
    /// grows only with the feature level.
    pub fn check_sizes(&self) -> Result<(), SpecError> {
        let malformed = |why: String| Err(SpecError::Malformed { why });
        let kind_char =
            |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.');

        if self.kind.is_empty()
            || self.kind.len() > MAX_KIND_BYTES
            || !self.kind.bytes().all(kind_char)
        {
            return malformed(format!(
                "the kind must be 1 to {MAX_KIND_BYTES} lower-case letters, digits, '-', '_' or '.'"
            ));
        }

        if self.params.len() > MAX_PARAMS {
            return malformed(format!(
                "{} parameters, at most {MAX_PARAMS} are allowed",
                self.params.len()
            ));
        }

        let args_bytes = self.params.get(ARGS).map_or(0, String::len);
        let bytes = self.param_bytes() - args_bytes.min(MAX_VALUE_BYTES);
        if bytes > MAX_PARAM_BYTES {
            return malformed(format!(
                "{bytes} bytes of parameters, at most {MAX_PARAM_BYTES} are allowed"
            ));
        }
        Ok(())
    }

    /// Checks limits, cluster and deadline.
    pub fn check(&self, cluster: &ClusterId, now_ms: u64) -> Result<(), SpecError> {
        self.check_shape()?;
        if self.cluster != *cluster {
            return Err(SpecError::Foreign {
                expected: *cluster,
                found: self.cluster,
            });
        }

        let not_after_ms = self.not_after_ms;
        if not_after_ms <= now_ms {
            return Err(SpecError::Expired {
                not_after_ms,
                now_ms,
            });
        }
        if not_after_ms > now_ms.saturating_add(MAX_LIFE_MS + CLOCK_SKEW_MS) {
            return Err(SpecError::TooLong { not_after_ms });
        }
        Ok(())
    }

    /// Signs the spec with the author's key.
    pub fn sign(self, certificate: Certificate, author: &Keypair) -> Result<SignedSpec, SpecError> {
        self.check_shape()?;

        let signer = author.public().to_peer_id();
        let signature = author
            .sign(&message(TAG, &self))
            .map_err(|_| SpecError::Forged { signer })?;
        Ok(SignedSpec {
            spec: self,
            certificate,
            signature,
        })
    }
}

/// A spec with its author's certificate and signature, as it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedSpec {
    /// The signed spec.
    pub spec: TaskSpec,
    /// The author's certificate.
    pub certificate: Certificate,
    /// The author's signature over the spec, or the proof that it is part of a batch that the
    /// author has signed.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl SignedSpec {
    /// Checks limits, cluster, deadline, the author's certificate and signature, cheap checks
    /// first; returns the task's id.
    pub fn verify(&self, cluster: &ClusterId, now_ms: u64) -> Result<TaskId, SpecError> {
        let spec = &self.spec;
        spec.check(cluster, now_ms)?;
        self.certificate
            .verify_shown_by(spec.author, cluster, now_ms)?;

        if !signed_or_proven(
            &self.certificate.peer_key,
            &message(TAG, spec),
            &self.signature,
        ) {
            return Err(SpecError::Forged {
                signer: spec.author,
            });
        }
        Ok(spec.id())
    }
}

/// The parameter for a task's arguments.
pub fn args_param(args: TaskValue) -> (String, String) {
    (ARGS.into(), args.as_str().into())
}

/// Fails with the reason if an author of this role may not submit tasks of this kind.
pub fn check_author(role: Role, kind: &str) -> Result<(), &'static str> {
    if role == Role::Leecher && kind == PIN_KIND {
        return Err(
            "leechers cannot pin on other members; submit the task on a master or a worker, or \
             use the kind `fetch`",
        );
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use ipfs_kit_base::{Block, Codec, Hash, cbor};

    use super::*;
    use crate::model::{ClusterKey, Subject};

    pub(crate) fn cid(text: &str) -> Cid {
        *Block::new(
            Codec::Raw,
            Hash::Sha2_256,
            bytes::Bytes::copy_from_slice(text.as_bytes()),
        )
        .unwrap()
        .cid()
    }

    fn sample() -> (ClusterKey, SignedSpec) {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let cluster = ClusterKey::from_seed([9; 32]);
        let subject = Subject {
            peer_key: key.public(),
            node: None,
            role: Role::Leecher,
            epoch: 1,
        };
        let certificate = cluster.certify(subject, 0);

        let spec = TaskSpec {
            cluster: cluster.id(),
            author: key.public().to_peer_id(),
            nonce: [7; 16],
            kind: "word-count".into(),
            input: Some(cid("input")),
            params: BTreeMap::from([("a".into(), "b".into())]),
            not_after_ms: 5_000,
            priority: 0,
        };
        (cluster, spec.sign(certificate, &key).unwrap())
    }

    #[test]
    fn a_signed_spec_survives_cbor_and_names_one_task() {
        let (cluster, signed) = sample();
        let bytes = cbor::to_vec(&signed);
        let back: SignedSpec = cbor::from_slice(&bytes, MAX_SPEC_BYTES).unwrap();
        assert_eq!(back, signed);
        assert_eq!(back.verify(&cluster.id(), 1_000).unwrap(), signed.spec.id());
        assert_eq!(cbor::to_vec(&back), bytes);
    }

    #[test]
    fn a_change_of_any_field_is_found() {
        let (cluster, good) = sample();
        let other = Keypair::ed25519_from_bytes([2; 32]).unwrap();
        let mallory = ClusterKey::from_seed([8; 32]);
        type Change<'a> = Box<dyn Fn(&mut SignedSpec) + 'a>;
        let changes: Vec<Change<'_>> = vec![
            Box::new(|s| s.spec.cluster.0[0] ^= 1),
            Box::new(|s| s.spec.author = other.public().to_peer_id()),
            Box::new(|s| s.spec.nonce[0] ^= 1),
            Box::new(|s| s.spec.kind = "noop".into()),
            Box::new(|s| s.spec.input = None),
            Box::new(|s| s.spec.input = Some(cid("other"))),
            Box::new(|s| s.spec.params.clear()),
            Box::new(|s| {
                s.spec.params.insert("a".into(), "c".into());
            }),
            Box::new(|s| s.spec.not_after_ms += 1),
            Box::new(|s| s.spec.priority = 1),
            Box::new(|s| s.signature[0] ^= 1),
            Box::new(|s| s.signature = other.sign(&message(TAG, &s.spec)).unwrap()),
            Box::new(|s| s.certificate.role = Role::Master),
            Box::new(|s| {
                let subject = Subject {
                    peer_key: other.public(),
                    node: None,
                    role: Role::Leecher,
                    epoch: 1,
                };
                s.certificate = mallory.certify(subject, 0);
            }),
        ];

        for (i, change) in changes.iter().enumerate() {
            let mut bad = good.clone();
            change(&mut bad);
            assert!(bad.verify(&cluster.id(), 1_000).is_err(), "change {i}");
        }
    }

    #[test]
    fn every_flipped_bit_of_the_encoding_is_refused_or_harmless() {
        let (cluster, good) = sample();
        let bytes = cbor::to_vec(&good);
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            if let Ok(spec) = cbor::from_slice::<SignedSpec>(&bad, MAX_SPEC_BYTES) {
                let verdict = spec.verify(&cluster.id(), 1_000);
                assert!(verdict.is_err() || spec == good, "byte {at}");
            }
        }
    }

    #[test]
    fn times_and_limits_hold() {
        let (cluster, good) = sample();
        assert!(matches!(
            good.verify(&cluster.id(), 5_000),
            Err(SpecError::Expired { .. })
        ));

        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let sign = |change: &dyn Fn(&mut TaskSpec)| {
            let mut spec = good.spec.clone();
            change(&mut spec);
            spec.sign(good.certificate.clone(), &key)
        };
        let long = sign(&|s| s.not_after_ms = 1_000 + MAX_LIFE_MS + CLOCK_SKEW_MS + 1).unwrap();
        assert!(matches!(
            long.verify(&cluster.id(), 1_000),
            Err(SpecError::TooLong { .. })
        ));

        assert!(sign(&|s| s.kind = String::new()).is_err());
        assert!(sign(&|s| s.kind = "Word Count".into()).is_err());
        assert!(sign(&|s| s.kind = "x".repeat(65)).is_err());
        assert!(
            sign(&|s| s.params = (0..33).map(|i| (i.to_string(), String::new())).collect())
                .is_err()
        );
        assert!(
            sign(&|s| {
                s.params.insert("x".into(), "y".repeat(9000));
            })
            .is_err()
        );

        let other = ClusterKey::from_seed([8; 32]).id();
        assert!(matches!(
            good.verify(&other, 1_000),
            Err(SpecError::Foreign { .. })
        ));
    }
}
