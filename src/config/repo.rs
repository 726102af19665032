//! Sans-IO: location of the repo folder and of the API address file.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use super::ConfigError;

/// The environment variable with the repo folder.
pub const REPO_VARIABLE: &str = "IPFS_KIT_PATH";
/// The environment variable with the API's address.
pub const API_VARIABLE: &str = "IPFS_KIT_API_URL";
/// Default name of the repo in the home folder.
pub(crate) const DEFAULT_FOLDER: &str = ".ipfs_kit";

/// The repo folder: the flag, else the variable, else `~/.ipfs_kit`. Empty values count as unset.
pub fn folder(
    flag: Option<PathBuf>,
    variable: Option<OsString>,
    home: Option<OsString>,
) -> Result<PathBuf, ConfigError> {
    let set = |value: Option<OsString>| value.filter(|v| !v.is_empty()).map(PathBuf::from);
    flag.filter(|f| !f.as_os_str().is_empty())
        .or_else(|| set(variable))
        .or_else(|| set(home).map(|h| h.join(DEFAULT_FOLDER)))
        .ok_or(ConfigError::NoRepo)
}

/// The file in which a running daemon stores its API's multiaddress.
pub fn api_file(repo: &Path) -> PathBuf {
    repo.join("api")
}

/// The API's Unix socket, or a link to it.
pub fn api_socket(repo: &Path) -> PathBuf {
    repo.join("api.sock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_beats_the_variable_beats_home() {
        let some = |s: &str| Some(OsString::from(s));
        assert_eq!(
            folder(Some("/f".into()), some("/v"), some("/h")).unwrap(),
            PathBuf::from("/f")
        );
        assert_eq!(
            folder(None, some("/v"), some("/h")).unwrap(),
            PathBuf::from("/v")
        );
        assert_eq!(
            folder(None, some(""), some("/h")).unwrap(),
            PathBuf::from("/h/.ipfs_kit")
        );
        assert_eq!(folder(None, None, None), Err(ConfigError::NoRepo));
    }
}
