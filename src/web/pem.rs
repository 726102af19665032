//! Reads certificates and private keys from PEM files.

use std::{fs::File, path::Path};

use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

use ipfs_kit_base::text_file;

use super::WebError;

/// The size limit of a PEM file. A bundle of all public roots takes 220 KiB.
const MAX_FILE_BYTES: u64 = 4 << 20;

fn read(path: &Path) -> Result<Vec<u8>, WebError> {
    File::open(path)
        .and_then(|file| text_file::read_bytes(file, MAX_FILE_BYTES))
        .map_err(|error| WebError::file(path, error))
}

/// The certificates of a file, at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, WebError> {
    match CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(WebError::file(
            path,
            "the file contains no certificate in PEM format",
        )),
        Ok(found) => Ok(found),
        Err(_) => Err(WebError::file(
            path,
            "a PEM section is malformed or truncated",
        )),
    }
}

/// The first private key of a file.
pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, WebError> {
    // The parser's error is dropped, because it may quote the key.
    PrivateKeyDer::from_pem_slice(&read(path)?).map_err(|_| {
        WebError::file(
            path,
            "the file contains no unencrypted private key in PEM format",
        )
    })
}
