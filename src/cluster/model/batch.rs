//! Sans-IO: batches: many specs or receipts under one signature, which covers the root of their
//! Merkle tree.
//!
//! An item that is taken out of its batch has a proof in place of a signature: its path to the
//! root, and the batch's signature. A leaf hashes the tag of its type and a node hashes [`NODE`],
//! so neither can pass for anything else.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Keypair, PeerId, Role};

use super::{
    Certificate, ClusterId, Receipt, ReceiptBody, SpecError, TaskId, TaskSpec, TaskValue,
    cert::{message, signed_by},
    receipt,
};

/// The maximum number of items in a batch.
pub const MAX_ITEMS: usize = 64;
/// The size at which a batch is closed, so that it fits a pipelined call and a gossip message.
const MAX_BYTES: usize = 30 * 1024;
/// An upper bound of an item's encoded size, not counting its strings.
const ITEM_BYTES: usize = 400;

const ROOT_TAG: &[u8] = b"ipfs-kit batch v1\0";
const PROOF_TAG: &[u8] = b"ipfs-kit proof v1\0";
/// The byte that prefixes the input of an inner node's hash.
const NODE: u8 = 1;
/// A step of a path is the side of the sibling, then its hash.
const STEP_BYTES: usize = 33;
const LEFT: u8 = 0;
const RIGHT: u8 = 1;

type Hash = [u8; 32];

/// A spec or the body of a receipt.
pub trait Item {
    /// The item's Merkle leaf: the hash of the bytes that an individual signature would cover.
    fn leaf(&self) -> Hash;
    /// An upper bound of the item's encoded size.
    fn max_bytes(&self) -> usize;
}

impl Item for TaskSpec {
    fn leaf(&self) -> Hash {
        self.id().0
    }

    fn max_bytes(&self) -> usize {
        // Each name and each value has a CBOR header of at most three bytes.
        ITEM_BYTES + self.kind.len() + self.param_bytes() + 6 * self.params.len()
    }
}

impl Item for ReceiptBody {
    fn leaf(&self) -> Hash {
        Sha256::digest(message(receipt::TAG, self)).into()
    }

    fn max_bytes(&self) -> usize {
        match self {
            ReceiptBody::Outcome { error, value, .. } => {
                ITEM_BYTES + error.as_ref().map_or(0, String::len) + TaskValue::bytes_of(value)
            }
            ReceiptBody::Accepted { .. } => ITEM_BYTES,
        }
    }
}

/// Divides items into groups that each fit a batch.
pub fn divide<T>(items: Vec<T>, max_bytes: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut groups: Vec<Vec<T>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let size = max_bytes(&item);
        bytes += size;
        match groups.last_mut() {
            Some(group) if group.len() < MAX_ITEMS && bytes <= MAX_BYTES => group.push(item),
            _ => {
                groups.push(vec![item]);
                bytes = size;
            }
        }
    }
    groups
}

/// Checks that `count` is a valid number of items for a batch.
pub fn check_count(count: usize) -> Result<(), SpecError> {
    if (1..=MAX_ITEMS).contains(&count) {
        return Ok(());
    }
    Err(SpecError::Malformed {
        why: format!("a batch must have 1 to {MAX_ITEMS} items, not {count}"),
    })
}

/// Items with their signer's certificate and one signature.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch<T> {
    pub items: Vec<T>,
    pub certificate: Certificate,
    #[serde(with = "serde_bytes")]
    signature: Vec<u8>,
}

impl<T: Item> Batch<T> {
    pub fn sign(items: Vec<T>, certificate: Certificate, key: &Keypair) -> Result<Self, SpecError> {
        let signed = root_message(&Tree::of(&items)?.root);
        let signature = key.sign(&signed).map_err(|_| SpecError::Forged {
            signer: certificate.peer,
        })?;
        Ok(Batch {
            items,
            certificate,
            signature,
        })
    }

    /// Checks that a member of `cluster` has signed exactly these items.
    fn verify(&self, cluster: &ClusterId, now_ms: u64) -> Result<Tree, SpecError> {
        self.certificate.verify(cluster, now_ms)?;

        let tree = Tree::of(&self.items)?;
        if !signed_by(
            &self.certificate.peer_key,
            &root_message(&tree.root),
            &self.signature,
        ) {
            return Err(SpecError::Forged {
                signer: self.certificate.peer,
            });
        }
        Ok(tree)
    }
}

impl Batch<TaskSpec> {
    /// Checks that the author of all specs has signed the batch, and returns each with its id. Their
    /// limits and deadlines are left to the caller, which refuses them one by one.
    pub fn into_specs(
        self,
        cluster: &ClusterId,
        now_ms: u64,
    ) -> Result<(Vec<(TaskId, TaskSpec)>, Certificate), SpecError> {
        if let Some(foreign) = self
            .items
            .iter()
            .find(|spec| spec.author != self.certificate.peer)
        {
            return Err(SpecError::Forged {
                signer: foreign.author,
            });
        }
        let tree = self.verify(cluster, now_ms)?;

        let with_id = |(index, spec)| (TaskId(tree.leaf(index)), spec);
        let specs = self.items.into_iter().enumerate().map(with_id);
        Ok((specs.collect(), self.certificate))
    }
}

impl Batch<ReceiptBody> {
    /// Checks that a master has signed the batch.
    pub fn into_receipts(
        self,
        cluster: &ClusterId,
        now_ms: u64,
    ) -> Result<Vec<ProvenReceipt>, SpecError> {
        self.certificate.require(Role::Master)?;
        let tree = self.verify(cluster, now_ms)?;

        let count = self.items.len();
        let verified = Arc::new((self, tree));
        let proven = |index| ProvenReceipt(Proven::InBatch(verified.clone(), index));
        Ok((0..count).map(proven).collect())
    }
}

/// A receipt that has been verified. Cheap to clone: one of a batch gets its proof only on demand.
#[derive(Clone, Debug)]
pub struct ProvenReceipt(Proven);

#[derive(Clone, Debug)]
enum Proven {
    Alone(Arc<Receipt>),
    InBatch(Arc<(Batch<ReceiptBody>, Tree)>, usize),
}

impl From<Receipt> for ProvenReceipt {
    fn from(verified: Receipt) -> Self {
        ProvenReceipt(Proven::Alone(Arc::new(verified)))
    }
}

impl PartialEq for ProvenReceipt {
    fn eq(&self, other: &Self) -> bool {
        (self.body(), self.signer()) == (other.body(), other.signer())
    }
}

impl ProvenReceipt {
    pub fn body(&self) -> &ReceiptBody {
        match &self.0 {
            Proven::Alone(receipt) => &receipt.body,
            Proven::InBatch(verified, index) => &verified.0.items[*index],
        }
    }

    /// The master that has signed it.
    pub fn signer(&self) -> PeerId {
        match &self.0 {
            Proven::Alone(receipt) => receipt.certificate.peer,
            Proven::InBatch(verified, _) => verified.0.certificate.peer,
        }
    }

    /// The receipt in a form that can be verified without its batch.
    pub fn to_receipt(&self) -> Receipt {
        match &self.0 {
            Proven::Alone(receipt) => Receipt::clone(receipt),
            Proven::InBatch(verified, index) => {
                let (batch, tree) = &**verified;
                Receipt {
                    body: batch.items[*index].clone(),
                    certificate: batch.certificate.clone(),
                    signature: tree.proof(*index, &batch.signature),
                }
            }
        }
    }
}

/// The Merkle tree of a batch.
#[derive(Debug)]
struct Tree {
    /// The hashes below the root, the leaves first. A hash without a sibling moves up unchanged.
    levels: Vec<Vec<Hash>>,
    root: Hash,
}

impl Tree {
    fn of(items: &[impl Item]) -> Result<Tree, SpecError> {
        check_count(items.len())?;

        let mut levels = Vec::new();
        let mut level: Vec<Hash> = items.iter().map(Item::leaf).collect();
        while level.len() > 1 {
            let parent = |pair: &[Hash]| match pair {
                [left, right] => node(left, right),
                _ => pair[0],
            };
            let parents = level.chunks(2).map(parent).collect();
            levels.push(std::mem::replace(&mut level, parents));
        }
        Ok(Tree {
            levels,
            root: level[0],
        })
    }

    fn leaf(&self, index: usize) -> Hash {
        self.levels
            .first()
            .map_or(self.root, |leaves| leaves[index])
    }

    /// Encodes the proof of leaf `index`: the tag, the number of steps, the steps up to the root,
    /// and the batch's signature.
    fn proof(&self, mut index: usize, signature: &[u8]) -> Vec<u8> {
        let mut path = Vec::with_capacity(self.levels.len() * STEP_BYTES);
        for level in &self.levels {
            let sibling = index ^ 1;
            if let Some(hash) = level.get(sibling) {
                path.push(if sibling < index { LEFT } else { RIGHT });
                path.extend_from_slice(hash);
            }
            index /= 2;
        }

        let steps = (path.len() / STEP_BYTES) as u8;
        [PROOF_TAG, &[steps], &path, signature].concat()
    }
}

/// The hash of an inner node.
fn node(left: &[u8], right: &[u8]) -> Hash {
    Sha256::new()
        .chain_update([NODE])
        .chain_update(left)
        .chain_update(right)
        .finalize()
        .into()
}

fn root_message(root: &Hash) -> Vec<u8> {
    [ROOT_TAG, root].concat()
}

/// Whether a signature has the form of a proof, which earlier releases take for a forgery.
pub fn is_proof(signature: &[u8]) -> bool {
    signature.starts_with(PROOF_TAG)
}

/// As [`signed_by`], but `signature` may be a proof.
pub(super) fn signed_or_proven(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Some(proof) = signature.strip_prefix(PROOF_TAG) else {
        return signed_by(public_key, message, signature);
    };
    follow(Sha256::digest(message).into(), proof)
        .is_some_and(|(root, signature)| signed_by(public_key, &root_message(&root), signature))
}

/// Follows a proof from `leaf`. Returns the resulting root, and the signature after the path.
fn follow(leaf: Hash, proof: &[u8]) -> Option<(Hash, &[u8])> {
    let (steps, rest) = proof
        .split_first()
        .filter(|(steps, _)| u32::from(**steps) <= MAX_ITEMS.ilog2())?;
    let (path, signature) = rest.split_at_checked(usize::from(*steps) * STEP_BYTES)?;

    let root = path
        .chunks(STEP_BYTES)
        .try_fold(leaf, |hash, step| match step {
            [LEFT, sibling @ ..] => Some(node(sibling, &hash)),
            [RIGHT, sibling @ ..] => Some(node(&hash, sibling)),
            _ => None,
        })?;
    Some((root, signature))
}
