//! Sans-IO: cluster secrets, which admit nodes to a cluster that need not exist yet.
//!
//! A master's secret is random. A worker's derives from it, and a leecher's from a worker's, by a
//! one-way function. Derived secrets hold the public half of a key that only masters have, so that
//! their holders cannot pose as masters.

use std::{fmt, str::FromStr};

use data_encoding::BASE64URL_NOPAD;
use hmac::Mac;
use libp2p::identity::ed25519;
use sha2::{Digest, Sha256};

use ipfs_kit_base::{PeerId, Role, text_file};

use super::token::mac;

const PREFIX: &str = "ipks1_";
const CHECKSUM_BYTES: usize = 4;
/// The most secrets that are valid at once.
pub(crate) const MAX_SECRETS: usize = 8;

/// A cluster secret, which admits its holder in the secret's role and in lesser ones.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    pub role: Role,
    key: [u8; 32],
    /// The public key that verifies the masters' signatures.
    public: [u8; 32],
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.role)
    }
}

fn derived(key: &[u8; 32], purpose: &str) -> [u8; 32] {
    mac(key, &[b"ipfs-kit secret v1", purpose.as_bytes()])
        .finalize()
        .into_bytes()
        .into()
}

fn signing_key(key: &[u8; 32]) -> ed25519::Keypair {
    ed25519::SecretKey::try_from_bytes(derived(key, "signing"))
        .expect("any 32 bytes are an Ed25519 secret")
        .into()
}

/// The bytes that both proofs cover. The connection authenticates both peers, so a proof that names
/// them is useless to a third.
fn statement(caller: &PeerId, master: &PeerId) -> Vec<u8> {
    [
        &b"ipfs-kit founding v1"[..],
        &caller.to_bytes(),
        &master.to_bytes(),
    ]
    .concat()
}

impl Secret {
    /// A master's secret; `key` must be random.
    pub fn new(key: [u8; 32]) -> Self {
        Secret {
            role: Role::Master,
            key,
            public: signing_key(&key).public().to_bytes(),
        }
    }

    /// The secret of `role`; `None` if that is a higher one.
    pub fn derive(&self, role: Role) -> Option<Secret> {
        let steps = Role::ALL
            .into_iter()
            .filter(|step| self.role < *step && *step <= role);
        let key = steps.fold(self.key, |key, step| derived(&key, step.as_str()));
        (self.role <= role).then_some(Secret {
            role,
            key,
            public: self.public,
        })
    }

    /// What a master's secret has in common with those that derive from it. It admits no node.
    pub fn public(&self) -> [u8; 32] {
        self.public
    }

    /// The caller's proof that it holds this secret.
    pub fn prove(&self, caller: &PeerId, master: &PeerId) -> [u8; 32] {
        mac(&self.key, &[&statement(caller, master)])
            .finalize()
            .into_bytes()
            .into()
    }

    /// Checks, in constant time, a proof of the secret of `role`; returns the master's own proof.
    pub(crate) fn countersign(
        &self,
        role: Role,
        proof: &[u8; 32],
        caller: &PeerId,
        master: &PeerId,
    ) -> Option<Vec<u8>> {
        let statement = statement(caller, master);
        mac(&self.derive(role)?.key, &[&statement])
            .verify_slice(proof)
            .ok()?;
        (self.role == Role::Master).then(|| signing_key(&self.key).sign(&statement))
    }

    /// Checks the result of [`Secret::countersign`].
    pub(crate) fn is_countersigned(
        &self,
        signature: &[u8],
        caller: &PeerId,
        master: &PeerId,
    ) -> bool {
        ed25519::PublicKey::try_from_bytes(&self.public)
            .is_ok_and(|key| key.verify(&statement(caller, master), signature))
    }

    /// The secret as a line of a file. Deliberately not `Display`, so that it cannot be logged by
    /// accident.
    pub fn reveal(&self) -> String {
        let body = [self.key, self.public].concat();
        let checksum = Sha256::new_with_prefix(self.role.as_str())
            .chain_update(&body)
            .finalize();
        let bytes = [&body[..], &checksum[..CHECKSUM_BYTES]].concat();
        format!("{PREFIX}{}_{}", self.role, BASE64URL_NOPAD.encode(&bytes))
    }

    /// Reads a secret from each line that is neither empty nor a comment. Errors never quote the
    /// file.
    pub fn parse_all(file: &[u8]) -> Result<Vec<Secret>, String> {
        let text =
            text_file::read_lossy(file, file.len() as u64).map_err(|error| error.to_string())?;

        let mut secrets = Vec::new();
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            for text in split_joined(line) {
                let secret =
                    Secret::from_str(text).map_err(|why| format!("line {number} {why}"))?;
                secrets.push(secret);
            }
        }

        if secrets.len() > MAX_SECRETS {
            return Err(format!(
                "the file has more than {MAX_SECRETS} secrets; delete the old ones"
            ));
        }
        Ok(secrets)
    }
}

/// The secrets of a line: appending to a file without a final line break leaves two on one.
fn split_joined(mut line: &str) -> Vec<&str> {
    let prefixes = Role::ALL.map(|role| format!("{PREFIX}{role}_"));
    let mut texts = Vec::new();
    while let Some(start @ 1..) = prefixes
        .iter()
        .filter_map(|prefix| line.rfind(prefix.as_str()))
        .max()
    {
        texts.push(&line[start..]);
        line = line[..start].trim_end();
    }

    texts.push(line);
    texts.reverse();
    texts
}

impl FromStr for Secret {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rest = text
            .strip_prefix(PREFIX)
            .ok_or("is not a cluster secret; create one with `ipfs-kit cluster secret`")?;

        let read = || {
            let (role, body) = rest.split_once('_')?;
            let bytes = BASE64URL_NOPAD.decode(body.as_bytes()).ok()?;
            let (key, rest) = bytes.split_first_chunk()?;
            Some(Secret {
                role: role.parse().ok()?,
                key: *key,
                public: *rest.first_chunk()?,
            })
        };

        // Encoding the secret again verifies its checksum.
        read()
            .filter(|secret| secret.reveal() == text)
            .ok_or("is cut off or mistyped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_admits_its_role_and_lesser_ones_between_two_peers() {
        let root = Secret::new([1; 32]);
        let [caller, master, third] = [(); 3].map(|()| PeerId::random());
        for held in Role::ALL.map(|role| root.derive(role).unwrap()) {
            for role in Role::ALL {
                assert_eq!(
                    held.derive(role),
                    root.derive(role).filter(|_| held.role <= role)
                );
                let signed =
                    root.countersign(role, &held.prove(&caller, &master), &caller, &master);
                assert_eq!(signed.is_some(), role == held.role);
            }

            let proof = held.prove(&caller, &master);
            assert_eq!(root.countersign(held.role, &proof, &third, &master), None);
            assert_eq!(
                Secret::new([2; 32]).countersign(held.role, &proof, &caller, &master),
                None
            );
            let posed = held.countersign(held.role, &proof, &caller, &master);
            assert_eq!(posed.is_some(), held.role == Role::Master);

            let signature = root
                .countersign(held.role, &proof, &caller, &master)
                .unwrap();
            assert!(held.is_countersigned(&signature, &caller, &master));
            assert!(!held.is_countersigned(&signature, &caller, &third));
        }
    }

    #[test]
    fn files_of_any_editor_are_read_and_damage_is_named_by_its_line() {
        let both = [
            Secret::new([1; 32]),
            Secret::new([2; 32]).derive(Role::Worker).unwrap(),
        ];
        let text = format!(
            "\u{feff}# new\r\n{} \r\n\r\n{}",
            both[0].reveal(),
            both[1].reveal()
        );
        let utf16 =
            |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();

        for file in [
            text.clone().into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(Secret::parse_all(&file).unwrap(), both);
        }

        for damaged in [
            &text[..text.len() - 1],
            &text.replace("_worker_", "_master_"),
        ] {
            assert_eq!(
                Secret::parse_all(damaged.as_bytes()).unwrap_err(),
                "line 4 is cut off or mistyped"
            );
        }

        assert!(
            Secret::parse_all(format!("{text}\n").repeat(5).as_bytes())
                .unwrap_err()
                .contains("more than 8")
        );
    }
}
