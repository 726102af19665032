//! The keystore: named keys beside the node's identity, one file each with mode 0600.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use data_encoding::BASE32_NOPAD;

use ipfs_kit_base::Keypair;

use super::{
    StoreError,
    files::{make_dir, read_small, sync_dir, write_atomic},
};

/// Longest key name, in bytes: the encoded file name must fit.
pub(crate) const MAX_KEY_NAME_BYTES: usize = 128;
/// The reserved name of the node's identity key.
pub const OWN_KEY: &str = "self";
/// File name extension of keys.
const EXTENSION: &str = ".key";

/// A folder of named keys. Reading needs no lock: every change of a file is atomic.
#[derive(Clone, Debug)]
pub struct Keys {
    dir: PathBuf,
}

impl Keys {
    /// The keys of the repo in `repo`.
    pub fn of(repo: &Path) -> Keys {
        Keys {
            dir: repo.join("keys"),
        }
    }

    /// The keys in the folder `dir`.
    pub fn at(dir: &Path) -> Keys {
        Keys { dir: dir.into() }
    }

    /// All names, sorted.
    pub fn names(&self) -> Result<Vec<String>, StoreError> {
        let io = StoreError::io("listing the keys");
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(e) => return Err(io(e)),
        };

        let mut names = Vec::new();
        for entry in entries {
            let file = entry.map_err(&io)?.file_name();
            // Skips other files, such as an interrupted write.
            names.extend(
                file.to_str()
                    .and_then(|file| name_of(file.strip_suffix(EXTENSION)?)),
            );
        }
        names.sort();
        Ok(names)
    }

    /// A key; `None` if there is none with this name.
    pub fn get(&self, name: &str) -> Result<Option<Keypair>, StoreError> {
        self.encoded(name)?
            .map(|bytes| self.decode(name, &bytes))
            .transpose()
    }

    /// A key in libp2p's protobuf encoding, as it was stored: some types of keys cannot be encoded
    /// again.
    pub fn encoded(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        read_small(&self.path(name)?).map_err(StoreError::io("reading a key"))
    }

    fn decode(&self, name: &str, bytes: &[u8]) -> Result<Keypair, StoreError> {
        Keypair::from_protobuf_encoding(bytes).map_err(|e| StoreError::Damaged {
            what: self
                .path(name)
                .map(|path| path.display().to_string())
                .unwrap_or_default(),
            offset: 0,
            reason: format!("{e}; restore it from a backup"),
        })
    }

    /// Stores a key in libp2p's protobuf encoding; durable on return. False if the same key exists
    /// already; a different key with this name is an error.
    pub fn put(&self, name: &str, encoded: &[u8]) -> Result<bool, StoreError> {
        let path = self.path(name)?;
        let key =
            Keypair::from_protobuf_encoding(encoded).map_err(|error| StoreError::Invalid {
                what: format!("the key {name:?}"),
                reason: error.to_string(),
            })?;

        if let Some(old) = self.get(name)? {
            if old.public() == key.public() {
                return Ok(false);
            }
            return Err(StoreError::Invalid {
                what: format!("a second key called {name:?}"),
                reason: format!(
                    "{} holds another key; move that file away first",
                    path.display()
                ),
            });
        }

        make_dir(&self.dir)
            .and_then(|()| write_atomic(&path, encoded))
            .map_err(StoreError::io("writing a key"))?;
        Ok(true)
    }

    /// Renames a key, and replaces one that has the new name; durable on return.
    pub fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        let renamed = fs::rename(self.path(from)?, self.path(to)?);
        renamed
            .and_then(|()| sync_dir(&self.dir))
            .map_err(StoreError::io("renaming a key"))
    }

    /// Removes a key; durable on return.
    pub fn remove(&self, name: &str) -> Result<(), StoreError> {
        fs::remove_file(self.path(name)?)
            .and_then(|()| sync_dir(&self.dir))
            .map_err(StoreError::io("removing a key"))
    }

    fn path(&self, name: &str) -> Result<PathBuf, StoreError> {
        check_key_name(name)?;
        Ok(self.dir.join(format!(
            "{}{EXTENSION}",
            BASE32_NOPAD.encode(name.as_bytes()).to_lowercase()
        )))
    }
}

/// Checks a key name.
pub fn check_key_name(name: &str) -> Result<(), StoreError> {
    let reason = match name {
        OWN_KEY => "it is reserved for the node's own key".into(),
        _ if name.is_empty() || name.len() > MAX_KEY_NAME_BYTES => {
            format!("use 1 to {MAX_KEY_NAME_BYTES} bytes")
        }
        _ if name.contains('/') || name.chars().any(char::is_control) => {
            "it must not contain `/` or control characters".into()
        }
        _ => return Ok(()),
    };
    Err(StoreError::Invalid {
        what: format!("the key name {name:?}"),
        reason,
    })
}

/// Decodes a key's name from the stem of its file name.
fn name_of(encoded: &str) -> Option<String> {
    let bytes = BASE32_NOPAD
        .decode(encoded.to_uppercase().as_bytes())
        .ok()?;
    String::from_utf8(bytes)
        .ok()
        .filter(|name| check_key_name(name).is_ok())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn keys_are_durable_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::of(dir.path());
        assert!(keys.names().unwrap().is_empty());

        let new = || Keypair::generate_ed25519().to_protobuf_encoding().unwrap();
        let one = new();
        let two = new();
        assert!(keys.put("a cut one", &one[..9]).is_err());
        assert!(keys.put("my site", &one).unwrap());
        assert!(keys.put("ünder-way", &two).unwrap());
        assert!(!keys.put("my site", &one).unwrap());
        let error = keys.put("my site", &two).unwrap_err().to_string();
        assert!(error.contains("holds another"), "{error}");
        assert_eq!(keys.encoded("my site").unwrap().unwrap(), one);
        assert!(keys.get("other").unwrap().is_none());

        fs::write(dir.path().join("keys/left.tmp"), b"by a crash").unwrap();
        assert_eq!(keys.names().unwrap(), ["my site", "ünder-way"]);
        for file in fs::read_dir(dir.path().join("keys")).unwrap() {
            let file = file.unwrap();
            if file.file_name().to_string_lossy().ends_with(EXTENSION) {
                assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            }
        }

        let whole = keys.path("my site").unwrap();
        fs::write(&whole, b"cut").unwrap();
        assert!(
            keys.get("my site")
                .unwrap_err()
                .to_string()
                .contains("restore it")
        );
    }

    #[test]
    fn key_names_cannot_escape_the_folder() {
        let keys = Keys::of(Path::new("/nowhere"));
        for bad in ["", "self", "a/b", "a\0b", "a\nb", &"x".repeat(129)] {
            assert!(keys.get(bad).is_err(), "{bad:?}");
        }
        check_key_name(&"x".repeat(MAX_KEY_NAME_BYTES)).unwrap();
        check_key_name("..").unwrap();
    }
}
