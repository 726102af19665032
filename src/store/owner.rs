//! Keeps root from writing into the repo of another user, whose daemon could not open the new
//! files, and other accounts from reading it.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

use super::{
    StoreError,
    repo::{KEY_FILE, layout},
};

/// The home folder of the user of `deploy/systemd/ipfs-kit.service`.
pub const SERVICE_HOME: &str = "/var/lib/ipfs-kit";
/// The repo of that service.
pub const SERVICE_REPO: &str = "/var/lib/ipfs-kit/.ipfs_kit";

/// The user who created the repo. That need not be the folder's owner: root in a container may use
/// a folder of the host's user.
pub fn repo_owner(dir: &Path) -> Option<u32> {
    let owner = |path: &Path| path.metadata().ok().map(|found| found.uid());
    let is_of_service =
        |user: &u32| dir == Path::new(SERVICE_REPO) || folder_owner(dir) == Some(*user);

    owner(&dir.join(KEY_FILE)).or_else(|| owner(Path::new(SERVICE_HOME)).filter(is_of_service))
}

/// The owner of a folder, or of its nearest existing ancestor.
fn folder_owner(dir: &Path) -> Option<u32> {
    dir.ancestors()
        .find_map(|folder| folder.metadata().ok())
        .map(|found| found.uid())
}

/// Fails if this process runs as root and the repo belongs to another user.
pub fn check_owner(dir: &Path) -> Result<(), StoreError> {
    let is_root = rustix::process::geteuid().is_root();
    if is_root
        && repo_owner(dir).is_none()
        && let Some(user) = folder_owner(dir).filter(|user| *user != 0)
    {
        let dir = dir.display();
        warn!(
            "creating the repo as root in a folder of user {user}; run `chown -R {user} {dir}` \
             before using it as that user"
        );
    }

    let Some(owner) = repo_owner(dir).filter(|owner| is_root && *owner != 0) else {
        return Ok(());
    };

    // Some file systems give root's files to another user: NFS with root_squash, or FAT.
    let probe = tempfile::tempfile_in(dir).and_then(|file| file.metadata());
    if probe.is_ok_and(|new| new.uid() == owner) {
        return Ok(());
    }

    let command = if dir == Path::new(SERVICE_REPO) {
        "sudo -Hu ipfs-kit ipfs-kit".to_owned()
    } else {
        format!("sudo -u '#{owner}' ipfs-kit --repo {}", dir.display())
    };
    let reason =
        format!("it belongs to user {owner}, who would be unable to open files written by root");
    Err(layout(
        dir,
        format!("{reason}. Run this command as that user: {command} …"),
    ))
}

/// Takes the access to a repo's folder from other accounts, because the folder may be older than the
/// repo, and databases and logs in it follow the umask. A group that may write there is trusted.
pub(super) fn close_to_others(dir: &Path) {
    const GROUP_WRITES: u32 = 0o030;

    let Ok(mode) = dir.metadata().map(|found| found.mode()) else {
        return;
    };
    let untrusted = if mode & GROUP_WRITES == GROUP_WRITES {
        0o007
    } else {
        0o077
    };
    if mode & untrusted == 0 {
        return;
    }

    if let Err(error) = fs::set_permissions(dir, fs::Permissions::from_mode(mode & !untrusted)) {
        let dir = dir.display();
        warn!(%error, "other accounts can read this repo; run `chmod o= {dir}` as its owner");
    }
}
