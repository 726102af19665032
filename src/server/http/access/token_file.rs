//! Reads a file with the secret of a token.

use std::{fs::File, io, path::Path};

use ipfs_kit_base::text_file;

use super::{
    TokenError,
    credentials::{self, SecretHash},
};

const MAX_BYTES: u64 = 16 * 1024;

/// Reads a token file. The text is not trimmed.
pub fn read_token(file: &Path) -> io::Result<String> {
    text_file::read_lossy(File::open(file)?, MAX_BYTES)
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
