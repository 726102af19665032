//! Runs uv to install wheels for another machine, and normalizes the installation so that its CID
//! is reproducible.
//!
//! Only `uv pip` installs for a Python that this machine lacks, but it ignores lock files and a
//! script's settings. With those, `uv export` first chooses the exact wheels, as `uv run` would.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Stdio,
};

use tokio::process::Command;

use ipfs_kit_cluster::model::bundle::Python;

use super::{
    failure,
    requirements::{Declaration, Format, Requirements, matches, value},
    uv_settings,
};
use crate::cli::{Failure, output::printable::printable};

/// Files in a package's `.dist-info` that say how, when or from where it was installed.
const INSTALLER_FILES: [&str; 4] = [
    "REQUESTED",
    "direct_url.json",
    "uv_build.json",
    "uv_cache.json",
];

pub(super) enum Outcome {
    /// The folder with the packages.
    Installed(PathBuf),
    /// uv failed, with this explanation.
    Refused(String),
}

/// A step's value, or the explanation for [`Outcome::Refused`].
type Step<T> = Result<T, String>;

/// Installs the requirements into a new folder in `scratch`.
pub(super) async fn install(
    requirements: &Requirements,
    python: &Python,
    scratch: &Path,
) -> Result<Outcome, Failure> {
    let target = scratch.join("libraries");
    fs::create_dir(&target).map_err(|error| failure(&target, error))?;
    if requirements.declarations.is_empty() {
        return Ok(Outcome::Installed(target));
    }

    // Install only wheels, without bytecode: both builds would target this machine.
    let mut command = uv(requirements);
    command.args([
        "pip",
        "install",
        "--only-binary=:all:",
        "--no-compile-bytecode",
    ]);
    command.arg(format!("--python-version={}", python.version_text()));
    command.arg(format!("--python-platform={}", python.platform));
    command
        .arg("--target")
        .arg(&target)
        .env_remove("UV_COMPILE_BYTECODE");

    for (number, declaration) in requirements.declarations.iter().enumerate() {
        let file = if requirements.needs_export() {
            match export(uv(requirements), declaration, python, scratch).await? {
                Ok(file) => file,
                Err(reason) => return Ok(Outcome::Refused(reason)),
            }
        } else {
            declaration.file_for_pip(scratch.join(format!("script-{number}.py")))?
        };
        command.arg("-r").arg(file);

        // Exported URLs have no credentials, which uv finds by the indexes. Arguments would show
        // them to other users.
        if let Some(settings) = &declaration.inline_settings {
            let mut indexes = Vec::from_iter(env::var("UV_INDEX"));
            indexes.extend(uv_settings::indexes(settings));
            command.env("UV_INDEX", indexes.join(" "));
        }
    }

    if let Err(reason) = run(command).await? {
        return Ok(Outcome::Refused(reason));
    }
    normalize(&target)
        .map_err(|error| Failure::new(format!("failed to pack the libraries: {error}")))?;
    Ok(Outcome::Installed(target))
}

/// Writes the URLs and hashes of the chosen packages into a file in `scratch` (PEP 751). The user's
/// lock file is never written.
async fn export(
    mut command: Command,
    declaration: &Declaration,
    python: &Python,
    scratch: &Path,
) -> Result<Step<PathBuf>, Failure> {
    let file = scratch.join("pylock.toml");
    command
        .args(["export", "--format=pylock.toml", "--output-file"])
        .arg(&file);
    if declaration.format == Format::Script {
        command.arg("--script").arg(&declaration.path);
    } else {
        command.args(["--no-emit-project", "--no-default-groups"]);
    }

    let is_frozen = env::var("UV_FROZEN").is_ok_and(|value| matches!(&*value, "1" | "true"));
    command.arg(match declaration.lock {
        Some(_) if is_frozen => "--frozen",
        Some(_) => "--locked",
        None => "--no-build",
    });
    if let Err(reason) = run(command).await? {
        return Ok(Err(reason));
    }

    // `uv pip` would compare `requires-python` with this machine's Python instead of the worker's.
    let text = fs::read_to_string(&file).map_err(|error| failure(&file, error))?;
    let versions = value(&text, "requires-python").unwrap_or_default();
    if matches(versions, python.version) != Some(true) {
        return Ok(Err(format!(
            "uv chose the libraries for Python {versions}; set `requires-python` in {} to include \
             this version",
            declaration.path.display()
        )));
    }

    let text = text.replacen("\nrequires-python", "\n# requires-python", 1);
    fs::write(&file, text).map_err(|error| failure(&file, error))?;
    Ok(Ok(file))
}

/// A command of uv with the settings for `requirements`.
fn uv(requirements: &Requirements) -> Command {
    let program = env::var_os("UV").filter(|uv| !uv.is_empty());
    let mut command = Command::new(program.unwrap_or_else(|| "uv".into()));
    command.args(["--no-progress", "--color=never"]);

    let is_project = |declaration: &Declaration| declaration.format == Format::Project;
    if env::var_os("UV_PROJECT").is_none() || requirements.declarations.iter().any(is_project) {
        command.arg("--project").arg(&requirements.settings_folder);
    }
    command
}

async fn run(mut command: Command) -> Result<Step<()>, Failure> {
    let output = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await;
    let output = output.map_err(|error| {
        let uv = command.as_std().get_program();
        let remedy = "install it with `pip install uv`, or set `UV` to its path";
        Failure::new(format!(
            "the program's libraries need uv, but {uv:?} failed to start: {error}; {remedy}"
        ))
    })?;

    let messages = String::from_utf8_lossy(&output.stderr);
    let problem = if !output.status.success() {
        format!("uv failed ({})", output.status)
    } else if messages.contains("during settings discovery") {
        // uv only warns, and then takes packages from the default index.
        "uv ignored settings that it cannot read".into()
    } else {
        return Ok(Ok(()));
    };

    let lines = Vec::from_iter(messages.lines().map(printable));
    Ok(Err(format!("{problem}\n{}", lines.join("\n"))))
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
