//! Reads a file with the secret of a token.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use super::{
    TokenError,
    credentials::{self, SecretHash},
};

const MAX_BYTES: u64 = 16 * 1024;

/// Reads a token file. The text is not trimmed.
pub(crate) fn read_token(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(file)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
    // `decode` honours a byte order mark: PowerShell redirects output as UTF-16.
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}

/// The hash of the secret in `api.first_token_file`.
pub(super) fn read_first(file: &Path) -> Result<SecretHash, TokenError> {
    // The setting may have been given the secret in place of a path.
    let unusable = |reason| TokenError::FirstFile {
        path: credentials::redact(&file.to_string_lossy()),
        reason,
    };

    let text = read_token(file).map_err(|error| unusable(error.to_string()))?;
    if !credentials::is_secret(text.trim()) {
        return Err(unusable(
            "the file contains no API token; generate one with `ipfs-kit auth secret`".into(),
        ));
    }
    Ok(credentials::hash(text.trim().as_bytes()))
}
