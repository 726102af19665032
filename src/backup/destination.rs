//! [`Destination`]: the place of a cluster's backups or of an export, and its documents. A
//! document is CBOR in gzip, whose checksum shows damage.

use std::io::{Read, Write};

use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde::{Serialize, de::DeserializeOwned};

use ipfs_kit_base::{Kind, cbor};

use crate::{DestinationError, Result, SecretKey, Storage, blocking, encryption};

/// The document that marks the destination of a cluster's backups.
pub const CLUSTER_MARK: &str = "ipfs-kit-backups";
/// The document that describes the export of a node.
pub const EXPORT_MANIFEST: &str = "ipfs-kit-export";
const MAX_DOCUMENT_BYTES: usize = 1 << 30;

#[derive(Clone)]
pub struct Destination {
    pub storage: Storage,
    pub(crate) key: Option<SecretKey>,
    /// As the user has named it.
    name: String,
}

/// The state of a document with two copies.
#[derive(PartialEq, Eq)]
pub enum Copies {
    Intact,
    /// The object of this name is missing or damaged, and the other one is not.
    Lacks(String),
    Lost,
}

pub fn copies_of(name: &str) -> [String; 2] {
    [format!("{name}.a"), format!("{name}.b")]
}

/// The object that holds a document. Blocks.
pub fn encode_document(key: Option<&SecretKey>, value: &impl Serialize) -> Bytes {
    compress_and_seal(key, &cbor::to_vec(value))
}

fn compress_and_seal(key: Option<&SecretKey>, cbor: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed = encoder.write_all(cbor).and_then(|()| encoder.finish());
    encryption::seal(
        key,
        compressed.expect("compressing into memory cannot fail"),
    )
}

impl Destination {
    pub fn new(storage: Storage, key: Option<SecretKey>, name: String) -> Self {
        Destination { storage, key, name }
    }

    pub fn refusal(&self, kind: Kind, problem: &str) -> DestinationError {
        DestinationError::new(kind, format!("{} {problem}", self.name))
    }

    /// Those of these objects that exist.
    pub async fn existing(&self, names: &[String]) -> Result<Vec<Bytes>> {
        let mut objects = Vec::new();
        for name in names {
            objects.extend(self.storage.get(name, None).await?);
        }
        Ok(objects)
    }

    /// The refusal for documents that cannot be read, if the key is the reason.
    pub fn refusal_of_key(&self, documents: &[Bytes]) -> Option<DestinationError> {
        let is_encrypted = |object: &Bytes| object.starts_with(encryption::MAGIC);
        let problem = match (documents.iter().any(is_encrypted), &self.key) {
            (true, None) => "is encrypted; pass its key with `--key-file`",
            (true, Some(_)) => "is encrypted with another key",
            (false, Some(_)) => "is not encrypted; leave out `--key-file`",
            (false, None) => return None,
        };
        Some(self.refusal(Kind::Denied, problem))
    }

    async fn encode(&self, value: &impl Serialize) -> Result<Bytes> {
        let plain = cbor::to_vec(value);
        let key = self.key.clone();
        blocking(move || compress_and_seal(key.as_ref(), &plain)).await
    }

    /// The CBOR in a document; `None` if it is damaged.
    async fn decode(&self, object: Bytes) -> Result<Option<Vec<u8>>> {
        let key = self.key.clone();
        blocking(move || {
            let mut compressed = Vec::new();
            match key {
                Some(key) => key
                    .decrypt(&object[..])?
                    .read_to_end(&mut compressed)
                    .ok()?,
                None => (&object[..]).read_to_end(&mut compressed).ok()?,
            };

            let mut plain = Vec::new();
            let mut decoder = GzDecoder::new(&compressed[..]).take(MAX_DOCUMENT_BYTES as u64);
            decoder.read_to_end(&mut plain).ok()?;
            (!plain.is_empty()).then_some(plain)
        })
        .await
    }

    /// Returns the bytes that were written.
    pub async fn put(&self, name: &str, value: &impl Serialize) -> Result<u64> {
        let object = self.encode(value).await?;
        self.storage.put(name, object.clone()).await?;
        Ok(object.len() as u64)
    }

    /// As [`Destination::put`], in two copies.
    pub async fn put_twice(&self, name: &str, value: &impl Serialize) -> Result<u64> {
        let object = self.encode(value).await?;
        for copy in copies_of(name) {
            self.storage.put(&copy, object.clone()).await?;
        }
        Ok(2 * object.len() as u64)
    }

    /// Reads a document; `None` if it is missing or damaged.
    pub async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let Some((_, plain)) = self.get_intact(name).await? else {
            return Ok(None);
        };

        // Its checksum is right, so this is no damage, and must not be treated as a loss.
        let decoded = cbor::from_slice(&plain, MAX_DOCUMENT_BYTES).map_err(|error| {
            let problem =
                format!("has the object {name}, which this ipfs-kit cannot read: {error}");
            self.refusal(Kind::Corrupt, &problem)
        });
        decoded.map(Some)
    }

    /// As [`Destination::get`], for a document with two copies.
    pub async fn get_either<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        for copy in copies_of(name) {
            if let Some(value) = self.get(&copy).await? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// An intact document's object, and its CBOR.
    pub async fn get_intact(&self, name: &str) -> Result<Option<(Bytes, Vec<u8>)>> {
        let Some(object) = self.storage.get(name, None).await? else {
            return Ok(None);
        };
        let plain = self.decode(object.clone()).await?;
        Ok(plain.map(|plain| (object, plain)))
    }

    /// Reads both copies of a document. With `may_write`, a bad one is replaced by the other.
    pub async fn check_copies(&self, name: &str, may_write: bool) -> Result<Copies> {
        let [first, second] = copies_of(name);
        let found = (
            self.get_intact(&first).await?,
            self.get_intact(&second).await?,
        );

        let (object, lacking) = match found {
            (Some(_), Some(_)) => return Ok(Copies::Intact),
            (None, None) => return Ok(Copies::Lost),
            (Some((object, _)), None) => (object, second),
            (None, Some((object, _))) => (object, first),
        };
        if may_write {
            self.storage.put(&lacking, object).await?;
        }
        Ok(Copies::Lacks(lacking))
    }
}
