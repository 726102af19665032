//! The keys that sign names and messages: the node's identity, called `self`, and those of the
//! keystore.

use aws_lc_rs::{encoding::AsDer, rsa};

use ipfs_kit_base::{Keypair, PeerId, ipns::key_within};
use ipfs_kit_store::{Keys, keys::OWN_KEY};

use super::{Name, NameError, key_format};

/// Precedes every signed message, so that no caller obtains the signature of a record or a
/// handshake.
const MESSAGE_PREFIX: &[u8] = b"libp2p-key signed message:";

/// A key without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    /// The name in the keystore; empty for a key that this node does not hold.
    pub name: String,
    pub id: PeerId,
}

impl KeyInfo {
    fn of(name: &str, key: &Keypair) -> Self {
        KeyInfo {
            name: name.into(),
            id: key.public().to_peer_id(),
        }
    }
}

/// The keys of a node; see [`super::Names::keys`]. All calls block.
pub struct Keyring {
    pub(super) own: Keypair,
    pub(super) store: Keys,
}

fn refuse_own(name: &str, action: &'static str) -> Result<(), NameError> {
    if name == OWN_KEY {
        Err(NameError::OwnKey { action })
    } else {
        Ok(())
    }
}

fn missing(name: &str) -> NameError {
    NameError::NoKey { name: name.into() }
}

/// Exports a key with its secret, as protobuf. It reads the keystore directly, so secrets leave a
/// repo only for a process that may read its files.
pub fn export_key(store: &Keys, name: &str) -> Result<Vec<u8>, NameError> {
    refuse_own(name, "export")?;
    store.encoded(name)?.ok_or_else(|| missing(name))
}

fn generate(algorithm: &str, bits: Option<u32>) -> Result<Vec<u8>, NameError> {
    let size = match (algorithm.to_ascii_lowercase().as_str(), bits) {
        // Clients send their default size with every type.
        ("ed25519", _) => return key_format::encode(&Keypair::generate_ed25519()),
        ("secp256k1", _) => return key_format::encode(&Keypair::generate_secp256k1()),
        ("rsa", None | Some(2048)) => rsa::KeySize::Rsa2048,
        ("rsa", Some(3072)) => rsa::KeySize::Rsa3072,
        ("rsa", Some(4096)) => rsa::KeySize::Rsa4096,
        ("rsa", _) => {
            return Err(NameError::invalid(
                "invalid RSA key size: expected 2048, 3072 or 4096 bits",
            ));
        }
        _ => {
            return Err(NameError::invalid(format!(
                "unrecognized key type: {algorithm}; use ed25519, secp256k1 or rsa"
            )));
        }
    };

    let der = rsa::KeyPair::generate(size)
        .and_then(|key| key.as_der())
        .map_err(|_| NameError::invalid("failed to generate an RSA key; try again"))?;
    key_format::from_pkcs8(der.as_ref())
}

impl Keyring {
    /// All keys: `self`, then the others by name.
    pub fn list(&self) -> Result<Vec<KeyInfo>, NameError> {
        let mut keys = vec![KeyInfo::of(OWN_KEY, &self.own)];
        for name in self.store.names()? {
            match self.store.get(&name) {
                Ok(key) => keys.extend(key.map(|key| KeyInfo::of(&name, &key))),
                Err(error) => warn!(name, %error, "failed to read a key"),
            }
        }
        Ok(keys)
    }

    /// Generates a key of the type `ed25519`, `secp256k1` or `rsa`. `bits` applies only to RSA.
    pub fn generate(
        &mut self,
        name: &str,
        algorithm: &str,
        bits: Option<u32>,
    ) -> Result<KeyInfo, NameError> {
        refuse_own(name, "create")?;
        self.import(name, &generate(algorithm, bits)?)
    }

    /// Stores the key of a file, which is protobuf or PEM.
    pub fn import(&mut self, name: &str, file: &[u8]) -> Result<KeyInfo, NameError> {
        refuse_own(name, "import")?;
        if self.store.encoded(name)?.is_some() {
            return Err(NameError::KeyExists { name: name.into() });
        }

        self.store.put(name, &key_format::read(file)?)?;
        let (info, _) = self.named(name)?;
        Ok(info)
    }

    /// Renames a key. Also returns whether it replaced another key, which requires `force`.
    pub fn rename(
        &mut self,
        from: &str,
        to: &str,
        force: bool,
    ) -> Result<(KeyInfo, bool), NameError> {
        refuse_own(from, "rename")?;
        refuse_own(to, "overwrite")?;

        let (_, key) = self.named(from)?;
        let replaces = from != to && self.store.encoded(to)?.is_some();
        if replaces && !force {
            return Err(NameError::KeyExists { name: to.into() });
        }

        self.store.rename(from, to)?;
        Ok((KeyInfo::of(to, &key), replaces))
    }

    /// Removes keys: all of them, or none when one does not exist.
    pub fn remove(&mut self, names: &[String]) -> Result<Vec<KeyInfo>, NameError> {
        let mut keys = Vec::new();
        for name in names {
            refuse_own(name, "remove")?;
            let (key, _) = self.named(name)?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }

        for key in &keys {
            self.store.remove(&key.name)?;
        }
        Ok(keys)
    }

    /// Signs a message with a key, given by its name or ID.
    pub fn sign(&self, key: &str, message: &[u8]) -> Result<(KeyInfo, Vec<u8>), NameError> {
        let (info, key) = self.find(key)?;
        let signature = key
            .sign(&[MESSAGE_PREFIX, message].concat())
            .map_err(|error| NameError::invalid(error.to_string()))?;
        Ok((info, signature))
    }

    /// Checks the signature of a message. `key` may be the ID of another node's key too.
    pub fn verify(
        &self,
        key: &str,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(KeyInfo, bool), NameError> {
        let key = key.strip_prefix("/ipns/").unwrap_or(key);
        let (info, public) = match (self.find(key), Name::parse(key)) {
            (Ok((info, key)), _) => (info, key.public()),
            (Err(NameError::NoKey { .. }), Ok(Name::Key(id))) => {
                let Some(public) = key_within(&id) else {
                    return Err(NameError::invalid(format!(
                        "{key} is only the hash of a key; verify on the node that has the key"
                    )));
                };
                let name = String::new();
                (KeyInfo { name, id }, public)
            }
            (Err(error), _) => return Err(error),
        };

        let is_valid = public.verify(&[MESSAGE_PREFIX, message].concat(), signature);
        Ok((info, is_valid))
    }

    /// A key by its name, or else by its ID.
    pub(super) fn find(&self, text: &str) -> Result<(KeyInfo, Keypair), NameError> {
        match (self.named(text), Name::parse(text)) {
            (Err(NameError::NoKey { .. }), Ok(Name::Key(id))) => {
                self.with_id(id, OWN_KEY)?.ok_or_else(|| missing(text))
            }
            (found, _) => found,
        }
    }

    /// A key by its ID. Tries the key named `hint` first, and otherwise reads all keys.
    pub(super) fn with_id(
        &self,
        id: PeerId,
        hint: &str,
    ) -> Result<Option<(KeyInfo, Keypair)>, NameError> {
        match self.named(hint) {
            Ok((info, key)) if info.id == id => Ok(Some((info, key))),
            _ => self
                .list()?
                .iter()
                .find(|key| key.id == id)
                .map(|key| self.named(&key.name))
                .transpose(),
        }
    }

    fn named(&self, name: &str) -> Result<(KeyInfo, Keypair), NameError> {
        let key = if name == OWN_KEY {
            self.own.clone()
        } else {
            self.store.get(name)?.ok_or_else(|| missing(name))?
        };
        Ok((KeyInfo::of(name, &key), key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyring() -> (Keyring, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        (
            Keyring {
                own: Keypair::generate_ed25519(),
                store: Keys::of(folder.path()),
            },
            folder,
        )
    }

    #[test]
    fn every_type_of_key_signs_and_survives_both_formats() {
        let (mut keys, _folder) = keyring();
        keys.import(
            "p256",
            &key_format::encode(&Keypair::generate_ecdsa()).unwrap(),
        )
        .unwrap();
        for algorithm in ["ed25519", "secp256k1", "rsa"] {
            keys.generate(algorithm, algorithm, None).unwrap();
        }

        for KeyInfo { name, id } in keys.list().unwrap().split_off(1) {
            let protobuf = export_key(&keys.store, &name).unwrap();
            let pem = key_format::to_pem(&protobuf).unwrap();
            let windows = format!("\u{feff}{}", pem.replace('\n', " \r\n\r\n"));
            let windows = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let (_, signature) = keys.sign(&id.to_string(), b"message").unwrap();

            for file in [protobuf, pem.into_bytes(), windows] {
                assert!(
                    keys.import("copy", &file[..file.len() / 2]).is_err(),
                    "{name}"
                );
                assert_eq!(keys.import("copy", &file).unwrap().id, id, "{name}");
                assert!(keys.verify("copy", b"message", &signature).unwrap().1);
                assert!(!keys.verify("copy", b"massage", &signature).unwrap().1);
                keys.remove(&["copy".into()]).unwrap();
            }
        }
    }

    #[test]
    fn no_key_is_lost_without_being_asked_for() {
        let (mut keys, _folder) = keyring();
        let [a, _] = ["a", "b"].map(|name| keys.generate(name, "ed25519", None).unwrap());
        let before = keys.list().unwrap();

        assert!(
            keys.generate("a", "ed25519", None).is_err() && keys.rename("a", "b", false).is_err()
        );
        assert!(
            keys.remove(&["a".into(), "typo".into()]).is_err()
                && keys.remove(&["self".into()]).is_err()
        );
        assert!(
            keys.rename("a", "self", true).is_err() && export_key(&keys.store, "self").is_err()
        );
        assert!(!keys.rename("a", "a", true).unwrap().1);
        assert_eq!(keys.list().unwrap(), before);

        assert!(keys.rename("a", "b", true).unwrap().1);
        assert_eq!(
            keys.list().unwrap()[1..],
            [KeyInfo {
                name: "b".into(),
                id: a.id
            }]
        );
    }
}
