//! The file of the API's Unix socket.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{FileTypeExt, PermissionsExt},
    path::{Path, PathBuf},
};

use tokio::net::{UnixListener, UnixStream};

use ipfs_kit_base::platform;

/// The longest path that fits in a socket address on every system.
const MAX_PATH_BYTES: usize = 103;

/// A path to a socket that fits into a socket address.
pub(super) struct ShortPath {
    pub path: PathBuf,
    _folder: Option<File>,
}

impl ShortPath {
    /// On Linux, a long path is reached through a descriptor of its folder.
    pub(super) fn of(path: &Path) -> io::Result<ShortPath> {
        match (path.parent(), path.file_name()) {
            (Some(folder), Some(name)) if path.as_os_str().len() > MAX_PATH_BYTES => {
                let folder = File::open(folder)?;
                let path = platform::short_path(&folder)?.join(name);
                Ok(ShortPath {
                    path,
                    _folder: Some(folder),
                })
            }
            _ => Ok(ShortPath {
                path: path.to_owned(),
                _folder: None,
            }),
        }
    }
}

/// Listens at `path` for this user only. Replaces a stale socket, but no other file.
pub(super) async fn bind(path: &Path) -> io::Result<UnixListener> {
    let short = ShortPath::of(path)?;
    if fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
        && UnixStream::connect(&short.path)
            .await
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        fs::remove_file(path)?;
    }

    let listener = UnixListener::bind(&short.path)?;
    // A user who connects before this gains nothing: requests are judged by the peer's user ID.
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}
