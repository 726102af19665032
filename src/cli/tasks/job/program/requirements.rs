//! A Python program's requirements, from its inline metadata (PEP 723) and a requirements file. uv
//! reads both itself, but ignores `requires-python`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::failure;
use crate::{
    cli::Failure,
    cluster::model::{bundle::Python, handlers::digest},
};

const MAX_FILE_BYTES: u64 = 16 << 20;

#[derive(Default)]
pub struct Requirements {
    /// The script's path and inline metadata, if the metadata lists dependencies.
    inline: Option<(PathBuf, String)>,
    /// The requirements file and its text.
    file: Option<(PathBuf, String)>,
    /// The value of `requires-python`.
    pub python_versions: String,
}

impl Requirements {
    /// Reads the requirements of `script`, whose content is `text`, and of `file`. Returns `None`
    /// if there is neither metadata nor a file.
    pub fn read(script: &Path, text: &str, file: Option<&Path>) -> Result<Option<Self>, Failure> {
        let metadata = metadata(text).map_err(|reason| failure(script, reason))?;
        if metadata.is_none() && file.is_none() {
            return Ok(None);
        }

        let mut requirements = Requirements::default();
        if let Some(metadata) = metadata {
            let versions = value(&metadata, "requires-python").unwrap_or_default();
            if matches(versions, [3, 0, 0]).is_none() {
                return Err(failure(
                    script,
                    format!(
                        "invalid `requires-python` {versions:?}: expected a range such as \
                         \">=3.10, <3.14\""
                    ),
                ));
            }
            requirements.python_versions = versions.into();

            if metadata.contains("dependencies") && value(&metadata, "dependencies") != Some("[]") {
                requirements.inline = Some((script.into(), metadata));
            }
        }

        if let Some(file) = file {
            requirements.file = Some((file.into(), read_file(file)?));
        }
        Ok(Some(requirements))
    }

    /// Whether `python` satisfies `requires-python`.
    pub fn accept(&self, python: &Python) -> bool {
        matches(&self.python_versions, python.version) == Some(true)
    }

    /// The files for uv to read. One of them may be generated in `scratch`.
    pub fn files(&self, scratch: &Path) -> Result<Vec<PathBuf>, Failure> {
        let mut files: Vec<PathBuf> = self.file.iter().map(|(path, _)| path.clone()).collect();
        match &self.inline {
            // Pass the original, because the paths in its metadata are relative to it.
            Some((script, metadata)) if names_files(script, metadata) => files.push(script.clone()),
            // The copy has a name and an encoding in which uv finds the metadata.
            Some((_, metadata)) => {
                let copy = scratch.join("script.py");
                let lines: String = metadata.lines().map(|line| format!("# {line}\n")).collect();
                fs::write(&copy, format!("# /// script\n{lines}# ///\n"))
                    .map_err(|error| failure(&copy, error))?;
                files.push(copy);
            }
            None => {}
        }
        Ok(files)
    }

    /// The cache key of the resolution for `python`, or `None` if it depends on further files.
    pub fn key(&self, python: &Python) -> Option<String> {
        let mut texts = Vec::new();
        for (path, text) in self.inline.iter().chain(&self.file) {
            if names_files(path, text) {
                return None;
            }
            texts.push(text);
        }

        // uv's environment variables select indexes and versions.
        let mut settings: Vec<_> = std::env::vars_os().collect();
        settings.retain(|(name, _)| {
            name.as_encoded_bytes().starts_with(b"UV_") && name != "UV_RUN_RECURSION_DEPTH"
        });
        settings.sort();
        Some(digest(
            format!("{python} {texts:?} {settings:?}").as_bytes(),
        ))
    }
}

fn read_file(path: &Path) -> Result<String, Failure> {
    // A pipe would be empty when uv reads it.
    let found = path.metadata().map_err(|error| failure(path, error))?;
    if !found.is_file() || found.len() > MAX_FILE_BYTES {
        return Err(failure(
            path,
            "invalid `--requirements`: expected a regular file of at most 16 MiB",
        ));
    }

    let bytes = fs::read(path).map_err(|error| failure(path, error))?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}

/// The TOML between `# /// script` and `# ///`.
fn metadata(script: &str) -> Result<Option<String>, &'static str> {
    let script = script.replace("\r\n", "\n");
    let mut lines = script.split(['\n', '\r']).map(str::trim_end);

    if lines
        .clone()
        .any(|line| matches!(line, "#/// script" | "# ///script" | "#///script"))
    {
        return Err("the metadata block must begin with `# /// script`, with both spaces");
    }
    if !lines.any(|line| line == "# /// script") {
        return Ok(None);
    }
    if lines.clone().any(|line| line == "# /// script") {
        return Err("found two `# /// script` blocks; merge them");
    }

    let comments: Vec<&str> = lines
        .map_while(|line| line.strip_prefix('#'))
        .map(str::trim_start)
        .collect();
    let end = comments.iter().rposition(|line| *line == "///");
    let end = end.ok_or(
        "the `# /// script` block is not closed; begin each line with `#`, and end with `# ///`",
    )?;
    Ok(Some(comments[..end].join("\n")))
}

/// The first line of a key's value, without quotes and comment.
fn value<'a>(toml: &'a str, key: &str) -> Option<&'a str> {
    let bare = |text: &'a str| text.trim().trim_matches(['"', '\'']);
    let (_, value) = toml
        .lines()
        .filter_map(|line| line.split_once('='))
        .find(|(name, _)| bare(name) == key)?;
    value.split('#').next().map(bare)
}

/// Whether the `text` of the file at `path` refers to local files or to variables.
fn names_files(path: &Path, text: &str) -> bool {
    let exists = |word: &str| Path::new(word).exists() || path.with_file_name(word).exists();
    let options = [
        "-r",
        "-c",
        "-e",
        "-f",
        "--requirement",
        "--constraint",
        "--editable",
        "--find-links",
    ];

    text.lines()
        .filter_map(|line| line.trim().split('#').next())
        .any(|line| {
            let mut words = line.split([' ', '\t', '"', '\'', '=', '@', ';', '[']);
            options.iter().any(|option| line.starts_with(option))
                || ["file:", "${", "path =", "path="]
                    .iter()
                    .any(|mark| line.contains(mark))
                || words.any(|word| word.contains(['.', '/']) && exists(word))
        })
}

/// Whether a version meets specifiers such as `>=3.9, !=3.10.*`; `None` if they are malformed.
fn matches(specifiers: &str, version: [u32; 3]) -> Option<bool> {
    let mut all = true;
    for specifier in specifiers
        .split(',')
        .map(str::trim)
        .filter(|specifier| !specifier.is_empty())
    {
        let (operator, bound) = specifier.split_at(specifier.find(|c: char| c.is_ascii_digit())?);
        let numbers = bound
            .trim_end_matches(".*")
            .split('.')
            .map(|number| number.parse().ok());
        let numbers: Vec<u32> = numbers.collect::<Option<_>>()?;

        let padded: [u32; 3] =
            std::array::from_fn(|index| numbers.get(index).copied().unwrap_or(0));
        let is_equal = if bound.ends_with(".*") {
            version.starts_with(&numbers)
        } else {
            version == padded
        };
        all &= match operator.trim() {
            "==" | "===" => is_equal,
            "!=" => !is_equal,
            ">=" => version >= padded,
            "<=" => version <= padded,
            ">" => version > padded,
            "<" => version < padded,
            "~=" => version >= padded && version.starts_with(&numbers[..numbers.len() - 1]),
            _ => return None,
        };
    }
    Some(all)
}
