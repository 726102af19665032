//! A caller proves that it owns the repo by creating a file there: it could then change the
//! settings too.
//!
//! Neither a token nor a loopback address shows that, and most daemons have no Unix socket.

use std::{io, path::Path};

use data_encoding::HEXLOWER;
use tempfile::NamedTempFile;

use ipfs_kit_base::random;

const PREFIX: &str = "owner-";
const SECRET_BYTES: usize = 16;

/// A file in the repo whose name contains a secret. It authorises one request, and is removed on
/// drop.
pub struct OwnerProof {
    pub secret: String,
    _file: NamedTempFile,
}

impl OwnerProof {
    pub fn create(repo: &Path) -> io::Result<Self> {
        let secret = HEXLOWER.encode(&random::bytes::<SECRET_BYTES>());
        let file = tempfile::Builder::new()
            .prefix(&format!("{PREFIX}{secret}"))
            .rand_bytes(0)
            .tempfile_in(repo)?;
        Ok(OwnerProof {
            secret,
            _file: file,
        })
    }

    /// Consumes the proof with this secret. Returns whether there was one.
    pub(crate) async fn redeem(repo: &Path, secret: &str) -> bool {
        let is_secret =
            secret.len() == 2 * SECRET_BYTES && secret.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_secret
            && tokio::fs::remove_file(repo.join(format!("{PREFIX}{secret}")))
                .await
                .is_ok()
    }
}
