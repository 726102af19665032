//! Sans-IO: records about CIDs, signed by their authors.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, Keypair, PeerId, cbor};

use super::{MetadataError, signature};

/// Precedes the signed bytes of an entry, for domain separation.
const TAG: &[u8] = b"ipfs-kit metadata v1\0";

/// The largest encoded entry without its signature, in bytes.
pub const MAX_ENTRY_BYTES: usize = 16 * 1024;
/// More than the author, CID, stamp and signature of an entry take.
const ENVELOPE_BYTES: usize = 1024;
/// Most tags, properties, sources and locations of a record, each.
const MAX_ITEMS: usize = 64;
/// Longest name of a tag or a property, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// The description of a CID. Every part may be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Record {
    /// The file's or folder's name.
    pub name: Option<String>,
    /// A title.
    pub title: Option<String>,
    /// A description.
    pub description: Option<String>,
    /// The person, organisation or program that made the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub creator: Option<String>,
    /// The media type, such as `application/pdf`; `inode/directory` for a folder.
    pub media_type: Option<String>,
    /// The size of all its files, in bytes.
    pub size: Option<u64>,
    /// Tags.
    pub tags: BTreeSet<String>,
    /// The CIDs of its sources.
    pub derived_from: Vec<Cid>,
    /// Where copies were when the record was written: peer IDs, or addresses such as URLs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub locations: BTreeSet<String>,
    /// Anything else, by name.
    pub properties: BTreeMap<String, Property>,
}

/// The value of a property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "a property is a text, a whole number, true or false; write a decimal as a text"
)]
pub enum Property {
    /// True or false.
    Flag(bool),
    /// A whole number.
    Number(i64),
    /// A text.
    Text(String),
}

/// The form in which CIDs are compared: both versions name the same content.
pub(super) fn as_v1(cid: &Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}

impl Record {
    /// The record with the fields, the lists and the properties that `change` has.
    pub(super) fn with(mut self, change: Record) -> Record {
        if !change.tags.is_empty() {
            self.tags = change.tags;
        }
        if !change.derived_from.is_empty() {
            self.derived_from = change.derived_from;
        }
        if !change.locations.is_empty() {
            self.locations = change.locations;
        }
        self.properties.extend(change.properties);

        Record {
            name: change.name.or(self.name),
            title: change.title.or(self.title),
            description: change.description.or(self.description),
            creator: change.creator.or(self.creator),
            media_type: change.media_type.or(self.media_type),
            size: change.size.or(self.size),
            ..self
        }
    }

    /// One record with all that both say; `None` if they contradict each other, or it is too large.
    pub(super) fn joined(mut self, other: Record) -> Option<Record> {
        fn agreed<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<Option<T>> {
            let contradict = one.is_some() && other.is_some() && one != other;
            (!contradict).then(|| one.or(other))
        }

        for (name, value) in other.properties {
            if *self.properties.entry(name).or_insert(value.clone()) != value {
                return None;
            }
        }
        for source in other.derived_from {
            if !self.derived_from.contains(&source) {
                self.derived_from.push(source);
            }
        }
        self.tags.extend(other.tags);
        self.locations.extend(other.locations);

        let description = match (self.description, other.description) {
            (Some(one), Some(other)) if !one.contains(&other) => Some(format!("{one}\n\n{other}")),
            (one, other) => one.or(other),
        };
        let joined = Record {
            name: agreed(self.name, other.name)?,
            title: agreed(self.title, other.title)?,
            creator: agreed(self.creator, other.creator)?,
            media_type: agreed(self.media_type, other.media_type)?,
            size: agreed(self.size, other.size)?,
            description,
            ..self
        };

        // The rest of an entry needs room too.
        let bytes = cbor::to_vec(&joined).len() + ENVELOPE_BYTES;
        joined.check_with(bytes).is_ok().then_some(joined)
    }

    /// The texts whose words are searched.
    pub(super) fn texts(&self) -> impl Iterator<Item = &String> {
        [&self.name, &self.title, &self.description, &self.creator]
            .into_iter()
            .flatten()
            .chain(&self.tags)
    }

    /// Checks the limits before the record is signed; author, CID and stamp may still make it too
    /// large.
    pub fn check(&self) -> Result<(), MetadataError> {
        self.check_with(cbor::to_vec(self).len())
            .map_err(|reason| MetadataError::Invalid { reason })
    }

    /// Checks the limits of a record whose encoding is `bytes` long.
    fn check_with(&self, bytes: usize) -> Result<(), String> {
        if bytes > MAX_ENTRY_BYTES {
            return Err(format!(
                "its size is {bytes} bytes, at most {MAX_ENTRY_BYTES} are allowed"
            ));
        }

        let counts = [
            ("tags", self.tags.len()),
            ("sources", self.derived_from.len()),
            ("locations", self.locations.len()),
            ("properties", self.properties.len()),
        ];
        if let Some((what, count)) = counts.into_iter().find(|(_, count)| *count > MAX_ITEMS) {
            return Err(format!(
                "it has {count} {what}, at most {MAX_ITEMS} are allowed"
            ));
        }

        let mut names = self.tags.iter().chain(self.properties.keys());
        if let Some(name) = names.find(|name| name.is_empty() || name.len() > MAX_NAME_BYTES) {
            return Err(format!(
                "tags and property names must have 1 to {MAX_NAME_BYTES} bytes, not {}",
                name.len()
            ));
        }
        Ok(())
    }
}

/// How far an author's clock may be ahead, in milliseconds.
pub(super) const MAX_AHEAD_MS: u64 = 24 * 3_600_000;

/// When an author wrote a record: the author's clock, or one after its newest stamp if that is
/// ahead. So a later record of an author about a CID has a greater stamp, even if its clock goes
/// back.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct Stamp {
    /// Milliseconds since 1970.
    pub ms: u64,
    /// Counts records of the same millisecond.
    pub count: u32,
}

impl Stamp {
    /// The stamp after this one, at the time `now_ms`.
    pub fn next(self, now_ms: u64) -> Stamp {
        match self.count.checked_add(1) {
            _ if now_ms > self.ms => Stamp {
                ms: now_ms,
                count: 0,
            },
            Some(count) => Stamp { count, ..self },
            None => Stamp {
                ms: self.ms.saturating_add(1),
                count: 0,
            },
        }
    }
}

/// An author's newest record about a CID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The author.
    pub author: PeerId,
    /// The CID that the record describes.
    pub cid: Cid,
    /// When the author wrote the record.
    pub stamp: Stamp,
    /// The record, or `None` if the author has removed it.
    pub record: Option<Record>,
    /// The author's signature over all of the above, or over the root of its batch.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
    /// The hashes that lead from its id to the root of its batch; empty if it was signed alone.
    #[serde(default, with = "serde_bytes", skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<u8>,
}

impl Entry {
    /// Signs a record with the author's key.
    pub fn sign(
        author: &Keypair,
        cid: Cid,
        stamp: Stamp,
        record: Option<Record>,
    ) -> Result<Self, MetadataError> {
        Ok(signature::sign(author, [((cid, record), stamp)])?.remove(0))
    }

    /// [`Entry::message`], if the entry is within the limits.
    pub(super) fn checked_message(&self) -> Result<Vec<u8>, MetadataError> {
        let message = self.message();
        if let Some(record) = &self.record
            && let Err(reason) = record.check_with(message.len())
        {
            return Err(MetadataError::Invalid {
                reason: format!("{reason} (CID {})", self.cid),
            });
        }
        Ok(message)
    }

    /// The bytes that are signed or hashed.
    pub(super) fn message(&self) -> Vec<u8> {
        let mut message = TAG.to_vec();
        message.extend(cbor::to_vec(&(
            &self.author,
            &self.cid,
            self.stamp,
            &self.record,
        )));
        message
    }

    /// Checks limits and signature.
    pub fn verify(&self) -> Result<(), MetadataError> {
        signature::Verifier::default().verify(self)
    }

    /// The entry's id, by which nodes compare what they have.
    pub fn id(&self) -> [u8; 32] {
        Sha256::digest(self.message()).into()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn cid(text: &str) -> Cid {
        use ipfs_kit_base::{Block, Codec, Hash};
        *Block::new(
            Codec::Raw,
            Hash::Sha2_256,
            bytes::Bytes::copy_from_slice(text.as_bytes()),
        )
        .unwrap()
        .cid()
    }

    #[test]
    fn a_change_of_any_byte_is_found() {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let record = Record {
            name: Some("a.pdf".into()),
            tags: ["one".to_owned()].into(),
            properties: [
                ("pages".to_owned(), Property::Number(7)),
                ("draft".to_owned(), Property::Flag(true)),
            ]
            .into(),
            derived_from: vec![cid("source")],
            ..Record::default()
        };

        let entry = Entry::sign(&key, cid("a"), Stamp { ms: 5, count: 0 }, Some(record)).unwrap();
        let bytes = cbor::to_vec(&entry);
        assert_eq!(
            cbor::from_slice::<Entry>(&bytes, MAX_ENTRY_BYTES).unwrap(),
            entry
        );
        entry.verify().unwrap();

        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            if let Ok(read) = cbor::from_slice::<Entry>(&bad, MAX_ENTRY_BYTES) {
                // CBOR has two ways to say that there is nothing.
                assert!(read == entry || read.verify().is_err(), "byte {at}");
            }
        }
    }

    #[test]
    fn limits_hold_and_stamps_grow() {
        let key = Keypair::ed25519_from_bytes([1; 32]).unwrap();
        let sign =
            |record: Record| Entry::sign(&key, cid("a"), Stamp::default(), Some(record)).map(drop);

        sign(Record {
            tags: (0..64).map(|n| n.to_string()).collect(),
            ..Record::default()
        })
        .unwrap();
        for record in [
            Record {
                tags: (0..65).map(|n| n.to_string()).collect(),
                ..Record::default()
            },
            Record {
                tags: [String::new()].into(),
                ..Record::default()
            },
            Record {
                description: Some("x".repeat(MAX_ENTRY_BYTES)),
                ..Record::default()
            },
        ] {
            assert!(matches!(sign(record), Err(MetadataError::Invalid { .. })));
        }

        assert_eq!(
            Stamp {
                ms: 10,
                count: u32::MAX
            }
            .next(9),
            Stamp { ms: 11, count: 0 }
        );
        let first = Stamp { ms: 10, count: 3 };
        assert_eq!(
            [first.next(9), first.next(10), first.next(11)].map(|s| (s.ms, s.count)),
            [(10, 4), (10, 4), (11, 0)]
        );
    }
}
