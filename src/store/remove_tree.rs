//! Removes a folder recursively, including subfolders without write permission.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

/// As [`fs::remove_dir_all`], also where the mode of a folder forbids removing its entries.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        removed => return removed,
    }

    // Makes all folders writable, then tries again.
    let mut folders = vec![path.to_owned()];
    while let Some(folder) = folders.pop() {
        let _ = fs::set_permissions(&folder, fs::Permissions::from_mode(0o700));
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        folders.extend(below.map(|entry| entry.path()));
    }
    fs::remove_dir_all(path)
}

#[cfg(test)]
mod tests {
    use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

    use super::*;

    #[test]
    fn read_only_folders_are_removed() {
        let top = tempfile::tempdir().unwrap().keep();
        fs::create_dir_all(top.join("a/b/c")).unwrap();
        for (folder, mode) in [("a/b", 0), ("a", 0o555)] {
            fs::set_permissions(top.join(folder), fs::Permissions::from_mode(mode)).unwrap();
        }

        let as_user = std::thread::spawn(move || {
            // Modes do not hold for root otherwise.
            let mut sets = capabilities(None).unwrap();
            sets.effective = CapabilitySet::empty();
            set_capabilities(None, sets).unwrap();

            fs::remove_dir_all(&top).unwrap_err();
            remove_tree(&top).unwrap();
            assert!(!top.exists());
        });
        as_user.join().unwrap();
    }
}
