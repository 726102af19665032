//! [`ExportedKeys`]: the private keys in an export.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Keypair;
use ipfs_kit_store::{Keys, repo::own_key};

use super::TransferError;
use crate::content::ContentError;

/// Keys in libp2p's protobuf encoding.
#[derive(Default, Serialize, Deserialize)]
pub struct ExportedKeys {
    identity: Option<Bytes>,
    pub named: BTreeMap<String, Bytes>,
}

impl ExportedKeys {
    pub(super) fn of_repo(repo: &Path) -> Result<ExportedKeys, ContentError> {
        ExportedKeys::new(Some(own_key(repo)?), &Keys::of(repo))
    }

    pub(super) fn new(identity: Option<Keypair>, keys: &Keys) -> Result<Self, ContentError> {
        let mut named = BTreeMap::new();
        for name in keys.names()? {
            named.extend(keys.encoded(&name)?.map(|key| (name, key.into())));
        }

        let identity = identity.map(|key| key.to_protobuf_encoding().map(Bytes::from));
        let identity = identity.transpose().map_err(invalid_identity)?;
        Ok(ExportedKeys { identity, named })
    }

    pub fn is_empty(&self) -> bool {
        self.identity.is_none() && self.named.is_empty()
    }

    /// The node's own key.
    pub fn identity(&self) -> Result<Option<Keypair>, ContentError> {
        let key = self
            .identity
            .as_deref()
            .map(Keypair::from_protobuf_encoding);
        Ok(key.transpose().map_err(invalid_identity)?)
    }
}

fn invalid_identity(error: impl ToString) -> TransferError {
    TransferError::Damaged {
        what: "the node's key".into(),
        reason: error.to_string(),
    }
}
