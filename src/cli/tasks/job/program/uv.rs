//! Runs uv to install wheels for another machine, and normalizes the installation so that its CID
//! is reproducible.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
};

use tokio::process::Command;

use super::failure;
use crate::{
    cli::{Failure, output::printable::printable},
    cluster::model::bundle::Python,
};

/// Files in a package's `.dist-info` that say how, when or from where it was installed.
const INSTALLER_FILES: [&str; 4] = [
    "REQUESTED",
    "direct_url.json",
    "uv_build.json",
    "uv_cache.json",
];

pub enum Outcome {
    /// The folder with the packages.
    Installed(PathBuf),
    /// uv failed, with this explanation.
    Refused(String),
}

/// Installs the requirements in `files` into a new folder in `scratch`.
pub async fn install(
    files: &[PathBuf],
    python: &Python,
    scratch: &Path,
) -> Result<Outcome, Failure> {
    let target = scratch.join("libraries");
    fs::create_dir(&target).map_err(|error| failure(&target, error))?;
    if files.is_empty() {
        return Ok(Outcome::Installed(target));
    }

    let uv = std::env::var_os("UV")
        .filter(|uv| !uv.is_empty())
        .unwrap_or_else(|| "uv".into());

    // Install only wheels, without bytecode: both builds would target this machine.
    let mut command = Command::new(&uv);
    command.args([
        "pip",
        "install",
        "--quiet",
        "--color=never",
        "--only-binary=:all:",
        "--no-compile-bytecode",
    ]);
    command.arg(format!("--python-version={}", python.version_text()));
    command.arg(format!("--python-platform={}", python.platform));
    command
        .arg("--target")
        .arg(&target)
        .env_remove("UV_COMPILE_BYTECODE");
    for file in files {
        command.arg("-r").arg(Path::new(".").join(file));
    }

    let output = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .map_err(|error| {
            let remedy = "install it with `pip install uv`, or set `UV` to its path";
            Failure::new(format!(
                "the program's libraries need uv, but {uv:?} failed to start: {error}; {remedy}"
            ))
        })?;
    if !output.status.success() {
        let lines: Vec<String> = String::from_utf8_lossy(&output.stderr)
            .lines()
            .map(printable)
            .collect();
        return Ok(Outcome::Refused(format!(
            "uv failed ({})\n{}",
            output.status,
            lines.join("\n")
        )));
    }

    normalize(&target)
        .map_err(|error| Failure::new(format!("failed to pack the libraries: {error}")))?;
    Ok(Outcome::Installed(target))
}

fn normalize(target: &Path) -> io::Result<()> {
    remove(&target.join(".lock"))?;

    for entry in fs::read_dir(target)? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "dist-info")
        {
            normalize_package(&path)?;
        } else if path.ends_with("bin") && path.is_dir() {
            fs::read_dir(&path)?.try_for_each(|script| normalize_script(&script?.path()))?;
        }
    }
    Ok(())
}

/// Removes the installer's files from a `.dist-info` folder and from its `RECORD`.
fn normalize_package(info: &Path) -> io::Result<()> {
    let origin = fs::read(info.join("direct_url.json")).unwrap_or_default();
    let origin: serde_json::Value = serde_json::from_slice(&origin).unwrap_or_default();
    if origin["dir_info"]["editable"] == true {
        let reason = format!(
            "{} is editable, so its files would not be sent; require a wheel instead",
            origin["url"]
        );
        return Err(io::Error::other(reason));
    }

    for name in INSTALLER_FILES {
        remove(&info.join(name))?;
    }

    let path = info.join("RECORD");
    let mut record = String::new();
    for line in fs::read_to_string(&path)?.lines() {
        let file = line.rsplitn(3, ',').last().unwrap_or_default();
        match file.rsplit_once(".dist-info/") {
            Some((_, name)) if INSTALLER_FILES.contains(&name) => {}
            // Drop a script's hash, which covers the shebang that is rewritten.
            _ if file.starts_with("bin/") => record += &format!("{file},,\n"),
            _ => record += &format!("{line}\n"),
        }
    }
    replace(&path, &record)
}

/// Replaces the path of this machine's Python in a script's shebang.
fn normalize_script(path: &Path) -> io::Result<()> {
    let Ok(text) = fs::read_to_string(path) else {
        return Ok(());
    };

    let parts = match text.strip_prefix("#!/bin/sh\n'''exec' ") {
        // uv's form for a path that is long or has spaces.
        Some(rest) => rest.split_once("\n' '''\n"),
        None => text
            .split_once('\n')
            .filter(|(first, _)| first.starts_with("#!") && first.contains("python")),
    };

    match parts {
        Some((_, code)) => replace(path, &format!("#!/usr/bin/env python3\n{code}")),
        None => Ok(()),
    }
}

/// Replaces a file rather than overwriting it, because it may be a link into uv's cache.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    remove(path)?;
    fs::write(path, text)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
