//! [`Destination`]: the place of a series of backups, and its documents. A document is CBOR in gzip,
//! whose checksum shows damage.

use std::io::{Read, Write};

use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_base::{Kind, cbor};

use super::{
    BackupError, Result, SecretKey, Storage, blocking, encryption,
    manifest::{BACKUPS, id_in, is_manifest},
    storage::UNFINISHED,
};

/// The document that marks a destination, and by which a wrong key is noticed.
pub(super) const MARK: &str = "ipfs-kit-backups";
const FORMAT: u32 = 1;
const MAX_DOCUMENT_BYTES: usize = 1 << 30;
/// How many documents are tried in place of a lost mark.
const SAMPLED_DOCUMENTS: usize = 8;

#[derive(Serialize, Deserialize)]
struct Mark {
    format: u32,
}

#[derive(Clone)]
pub struct Destination {
    pub(super) storage: Storage,
    pub(super) key: Option<SecretKey>,
    /// As the user has named it.
    pub(super) name: String,
}

/// The state of a document with two copies.
#[derive(PartialEq, Eq)]
pub(super) enum Copies {
    Intact,
    /// The object of this name is missing or damaged, and the other one is not.
    Lacks(String),
    Lost,
}

pub(super) fn copies_of(name: &str) -> [String; 2] {
    [format!("{name}.a"), format!("{name}.b")]
}

impl Destination {
    pub fn new(storage: Storage, key: Option<SecretKey>, name: String) -> Self {
        Destination { storage, key, name }
    }

    /// Fails unless it has backups that the key opens.
    pub async fn open(self) -> Result<Self> {
        if self.has_mark().await? {
            return Ok(self);
        }
        Err(self.refusal(Kind::NotFound, "has no backups; check its name"))
    }

    /// As [`Destination::open`], but an empty place becomes a destination.
    pub async fn open_or_create(self) -> Result<Self> {
        if self.has_mark().await? {
            return Ok(self);
        }

        let entries = self.storage.list("").await?;
        let is_foreign = |name: &String| name != "lost+found" && !name.starts_with(UNFINISHED);
        if entries.keys().any(is_foreign) {
            let problem = "has other files; name a new or empty folder or prefix";
            return Err(self.refusal(Kind::Conflict, problem));
        }

        self.put_twice(MARK, &Mark { format: FORMAT }).await?;
        Ok(self)
    }

    /// Fails if there is a mark that this build and key cannot read. Where both of its copies are
    /// lost, the documents of backups stand for it.
    async fn has_mark(&self) -> Result<bool> {
        if let Some(Mark { format }) = self.get_either(MARK).await? {
            if format > FORMAT {
                return Err(self.refusal(Kind::Conflict, "needs a newer ipfs-kit"));
            }
            return Ok(true);
        }

        let mut found = Vec::new();
        for name in copies_of(MARK) {
            found.extend(self.storage.get(&name, None).await?);
        }
        for name in self.some_documents().await? {
            if self.get_intact(&name).await?.is_some() {
                return Ok(true);
            }
            found.extend(self.storage.get(&name, None).await?);
        }
        if found.is_empty() {
            return Ok(false);
        }

        let is_encrypted = found.iter().any(|mark| mark.starts_with(encryption::MAGIC));
        let problem = match (is_encrypted, &self.key) {
            (true, None) => "is encrypted; pass its key with `--key-file`",
            (true, Some(_)) => "is encrypted with another key",
            (false, Some(_)) => "is not encrypted; leave out `--key-file`, or name a new place",
            (false, None) => "has a damaged mark; copy `ipfs-kit-backups.a` from a new destination",
        };
        Err(self.refusal(Kind::Denied, problem))
    }

    /// The names of a few manifests' copies.
    async fn some_documents(&self) -> Result<Vec<String>> {
        if !self.storage.list("").await?.contains_key(BACKUPS) {
            return Ok(Vec::new());
        }

        let objects = self.storage.list(BACKUPS).await?.into_keys();
        let manifests = objects.filter(|object| id_in(object).is_some() && is_manifest(object));
        let names = manifests.map(|object| format!("{BACKUPS}/{object}"));
        Ok(names.take(SAMPLED_DOCUMENTS).collect())
    }

    /// As [`Destination::check_copies`] for the mark, which can also be made anew.
    pub(super) async fn check_mark(&self, may_write: bool) -> Result<Copies> {
        let copies = self.check_copies(MARK, may_write).await?;
        if copies == Copies::Lost && may_write {
            self.put_twice(MARK, &Mark { format: FORMAT }).await?;
        }
        Ok(copies)
    }

    pub(super) fn refusal(&self, kind: Kind, problem: &str) -> BackupError {
        BackupError::new(kind, format!("{} {problem}", self.name))
    }

    /// The bytes of an object with this content. Blocks.
    pub(super) fn seal(&self, plain: Vec<u8>) -> Bytes {
        match &self.key {
            Some(key) => key.encrypt(&plain).into(),
            None => plain.into(),
        }
    }

    async fn encode(&self, value: &impl Serialize) -> Result<Bytes> {
        let plain = cbor::to_vec(value);
        let destination = self.clone();
        blocking(move || {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            let compressed = encoder.write_all(&plain).and_then(|()| encoder.finish());
            destination.seal(compressed.expect("compressing into memory cannot fail"))
        })
        .await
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
    pub(super) async fn put(&self, name: &str, value: &impl Serialize) -> Result<u64> {
        let object = self.encode(value).await?;
        self.storage.put(name, object.clone()).await?;
        Ok(object.len() as u64)
    }

    /// As [`Destination::put`], in two copies.
    pub(super) async fn put_twice(&self, name: &str, value: &impl Serialize) -> Result<u64> {
        let object = self.encode(value).await?;
        for copy in copies_of(name) {
            self.storage.put(&copy, object.clone()).await?;
        }
        Ok(2 * object.len() as u64)
    }

    /// Reads a document; `None` if it is missing or damaged.
    pub(super) async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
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
    pub(super) async fn get_either<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        for copy in copies_of(name) {
            if let Some(value) = self.get(&copy).await? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// An intact document's object, and its CBOR.
    async fn get_intact(&self, name: &str) -> Result<Option<(Bytes, Vec<u8>)>> {
        let Some(object) = self.storage.get(name, None).await? else {
            return Ok(None);
        };
        let plain = self.decode(object.clone()).await?;
        Ok(plain.map(|plain| (object, plain)))
    }

    /// Reads both copies of a document. With `may_write`, a bad one is replaced by the other.
    pub(super) async fn check_copies(&self, name: &str, may_write: bool) -> Result<Copies> {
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
