//! Signed links, with which anyone reads one DAG at the gateways of a private cluster until the
//! link expires.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use libp2p::identity::PublicKey;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use ipfs_kit_base::{Cid, cbor, time};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Privacy;

use super::Node;

/// The start of a link's path.
pub const PREFIX: &str = "/share/ipks_";
/// Separates the signatures of links from all others by the same key.
const TAG: &[u8] = b"ipfs-kit link v1\0";
/// The maximum size of a link, enough for the largest RSA key.
const MAX_LINK_BYTES: usize = 4096;

/// The root, the expiry in milliseconds since 1970, the signer's public key, and its signature.
#[derive(Serialize, Deserialize)]
struct Link(Cid, u64, ByteBuf, ByteBuf);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("this link is incomplete or was altered")]
    Invalid,
    #[error("this link has expired; ask for a new one")]
    Expired,
    #[error("this link was made by a node that is not known here as a member of the cluster")]
    UnknownSigner,
    #[error("this link cannot be checked at the moment; try again later")]
    Unchecked,
}

fn signed_bytes(root: &Cid, expires_ms: u64) -> Vec<u8> {
    [TAG, &expires_ms.to_be_bytes(), &root.to_bytes()].concat()
}

impl Node {
    /// Whether this node keeps its content from outsiders.
    pub fn is_private(&self) -> bool {
        match self.online() {
            Ok(online) => online.net.filter().is_private(),
            Err(_) => Cluster::privacy_on_disk(self.repo().dir()) == Privacy::Private,
        }
    }

    /// The path of a link to `root`; `None` if this node's key cannot sign.
    pub fn sign_link(&self, root: Cid, expires_ms: u64) -> Option<String> {
        let keypair = self.repo().keypair();
        let signature = keypair.sign(&signed_bytes(&root, expires_ms)).ok()?;
        let link = Link(
            root,
            expires_ms,
            keypair.public().encode_protobuf().into(),
            signature.into(),
        );
        Some(format!(
            "{PREFIX}{}",
            BASE64URL_NOPAD.encode(&cbor::to_vec(&link))
        ))
    }

    /// The root of a link, given as the text after [`PREFIX`].
    pub async fn verify_link(&self, text: &str) -> Result<Cid, LinkError> {
        let bytes = BASE64URL_NOPAD
            .decode(text.as_bytes())
            .map_err(|_| LinkError::Invalid)?;
        let Link(root, expires_ms, key, signature) =
            cbor::from_slice(&bytes, MAX_LINK_BYTES).map_err(|_| LinkError::Invalid)?;
        let key = PublicKey::try_decode_protobuf(&key).map_err(|_| LinkError::Invalid)?;

        if !key.verify(&signed_bytes(&root, expires_ms), &signature) {
            return Err(LinkError::Invalid);
        }
        if self.link_time_ms() >= expires_ms {
            return Err(LinkError::Expired);
        }

        // This comes last, because it may ask the leader.
        let signer = key.to_peer_id();
        if signer == self.peer_id() {
            return Ok(root);
        }
        let online = self.online().map_err(|_| LinkError::UnknownSigner)?;
        match online.cluster.accepts_links_of(signer).await {
            Ok(true) => Ok(root),
            Ok(false) => Err(LinkError::UnknownSigner),
            Err(error) => {
                debug!(%error, "failed to look up the author of a link");
                Err(LinkError::Unchecked)
            }
        }
    }

    /// The time by which links expire: the cluster's, because one member makes a link and another
    /// checks it.
    pub fn link_time_ms(&self) -> u64 {
        match self.online() {
            Ok(online) => online.cluster.time_in(Duration::ZERO),
            Err(_) => time::unix_ms(),
        }
    }
}
