//! A Python program's requirements, from its inline metadata (PEP 723) and a requirements file,
//! and the settings and lock files that belong to them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ipfs_kit_cluster::model::{bundle::Python, handlers::digest};

use super::{failure, uv_settings};
use crate::cli::Failure;

const MAX_FILE_BYTES: u64 = 16 << 20;
/// The beginnings of the options by which `uv run` chooses other packages.
const RESOLVER_OPTIONS: [&str; 18] = [
    "-U",
    "-f",
    "-i",
    "-w",
    "--config-file",
    "--default-index",
    "--exclude-newer",
    "--extra-index-url",
    "--find-links",
    "--index",
    "--no-config",
    "--no-index",
    "--no-sources",
    "--prerelease",
    "--project",
    "--resolution",
    "--upgrade",
    "--with",
];

#[derive(Default)]
pub(super) struct Requirements {
    /// The file of `--requirements`, the script, or both.
    pub declarations: Vec<Declaration>,
    /// The folder from which uv searches for its settings.
    pub settings_folder: PathBuf,
    /// The value of `requires-python`, which `uv pip` ignores.
    pub python_versions: String,
}

/// A file that declares libraries.
pub(super) struct Declaration {
    pub format: Format,
    /// An absolute path.
    pub path: PathBuf,
    /// The file's text, or a script's metadata.
    text: String,
    /// A script's table `tool.uv`.
    pub inline_settings: Option<toml::Value>,
    pub lock: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    Script,
    /// A `pyproject.toml`.
    Project,
    /// A `requirements.txt`, or another file that `uv pip` reads.
    List,
}

impl Requirements {
    /// Reads the requirements of `script`, whose content is `text`, and of `file`. Returns `None`
    /// if there is neither metadata nor a file.
    pub(super) fn read(
        script: &Path,
        text: &str,
        file: Option<&Path>,
    ) -> Result<Option<Self>, Failure> {
        let metadata = metadata(text).map_err(|reason| failure(script, reason))?;
        if metadata.is_none() && file.is_none() {
            return Ok(None);
        }

        let mut requirements = Requirements::default();
        requirements
            .declarations
            .extend(file.map(Declaration::read).transpose()?);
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

            let has_dependencies =
                metadata.contains("dependencies") && value(&metadata, "dependencies") != Some("[]");
            if has_dependencies || file.is_some() {
                check_shebang(text).map_err(|reason| failure(script, reason))?;
                let inline = Declaration::new(Format::Script, script, metadata)?;
                if has_dependencies || inline.inline_settings.is_some() {
                    requirements.declarations.push(inline);
                }
            }
        }

        if let [file, inline] = &requirements.declarations[..]
            && (file.has_lock_or_settings() || inline.has_lock_or_settings())
        {
            return Err(cannot_combine(
                "a lock file or the script's `[tool.uv]` covers only one of them",
            ));
        }
        requirements.settings_folder = settings_folder(&requirements.declarations)?;
        Ok(Some(requirements))
    }

    /// Whether `python` satisfies `requires-python`.
    pub(super) fn accept(&self, python: &Python) -> bool {
        matches(&self.python_versions, python.version) == Some(true)
    }

    /// Whether `uv export` has to choose the packages. `uv pip` would ignore a lock file and a
    /// script's settings, and would apply a surrounding project's constraints to a script.
    pub(super) fn needs_export(&self) -> bool {
        let [only] = &self.declarations[..] else {
            return false;
        };
        only.has_lock_or_settings()
            || only.format == Format::Script && uv_settings::has_constraints(&self.settings_folder)
    }

    /// The cache key of the resolution for `python`, or `None` if it depends on further files.
    pub(super) fn key(&self, python: &Python) -> Option<String> {
        let mut parts = vec![uv_settings::fingerprint(&self.settings_folder)?];
        for declaration in &self.declarations {
            let settings = declaration.inline_settings.as_ref();
            if names_files(&declaration.path, &declaration.text)
                || settings.is_some_and(|settings| uv_settings::is_volatile("", settings))
            {
                return None;
            }

            parts.push(declaration.text.clone());
            if let Some(lock) = &declaration.lock {
                parts.push(read_file(lock).ok()?);
            }
        }
        Some(digest(format!("{python} {parts:?}").as_bytes()))
    }
}

impl Declaration {
    /// Reads the file of `--requirements`.
    fn read(path: &Path) -> Result<Self, Failure> {
        let text = read_file(path)?;
        if path.ends_with("pyproject.toml") {
            return Declaration::new(Format::Project, path, text);
        }

        match metadata(&text).map_err(|reason| failure(path, reason))? {
            Some(metadata) => Declaration::new(Format::Script, path, metadata),
            None => Declaration::new(Format::List, path, text),
        }
    }

    fn new(format: Format, path: &Path, text: String) -> Result<Self, Failure> {
        // The file may be a link, whose lock file and settings are beside the link.
        let folder = Path::new(".").join(path).with_file_name("").canonicalize();
        let folder = folder.map_err(|error| failure(path, error))?;
        let path = folder.join(path.file_name().unwrap_or_default());

        let mut inline_settings = None;
        if format == Format::Script {
            let document = text.parse::<toml::Table>().map_err(|error| {
                failure(
                    &path,
                    format!("invalid `# /// script` block: {}", error.message()),
                )
            })?;
            inline_settings = uv_settings::tool_table(&document);
        }

        let lock = match format {
            Format::Script => Some(path.with_added_extension("lock")).filter(|lock| lock.exists()),
            Format::Project => uv_settings::project_lock(&folder),
            Format::List => None,
        };
        Ok(Declaration {
            format,
            path,
            text,
            inline_settings,
            lock,
        })
    }

    fn has_lock_or_settings(&self) -> bool {
        self.lock.is_some() || self.inline_settings.is_some()
    }

    pub(super) fn folder(&self) -> &Path {
        self.path.parent().expect("the path is absolute")
    }

    /// The file for `uv pip` to read, which may be generated as `copy`.
    pub(super) fn file_for_pip(&self, copy: PathBuf) -> Result<PathBuf, Failure> {
        // The paths in a script's metadata are relative to the original.
        if self.format != Format::Script || names_files(&self.path, &self.text) {
            return Ok(self.path.clone());
        }

        // The copy has a name and an encoding in which uv finds the metadata.
        let lines: String = self
            .text
            .lines()
            .map(|line| format!("# {line}\n"))
            .collect();
        fs::write(&copy, format!("# /// script\n{lines}# ///\n"))
            .map_err(|error| failure(&copy, error))?;
        Ok(copy)
    }
}

/// The folder whose settings apply: that of a script or a project, as for `uv run`, or the working
/// folder for a list, as for `uv pip`. The working folder also stands in for one without settings.
fn settings_folder(declarations: &[Declaration]) -> Result<PathBuf, Failure> {
    let working = std::env::current_dir().map_err(|error| failure(Path::new("."), error))?;

    let mut found = Vec::new();
    for declaration in declarations {
        let folder = match declaration.format {
            Format::Project if declaration.lock.is_some() => {
                return Ok(declaration.folder().into());
            }
            Format::Project | Format::Script => declaration.folder(),
            Format::List if uses_own_settings(declaration, &working) => declaration.folder(),
            Format::List => &working,
        };
        found.extend(uv_settings::nearest(folder).map(|file| (folder.to_owned(), file)));
    }

    match &found[..] {
        [(_, first), (_, second)] if first != second => Err(cannot_combine(&format!(
            "they have different settings, in {} and {}",
            first.display(),
            second.display()
        ))),
        [(folder, _), ..] => Ok(folder.clone()),
        [] => Ok(working),
    }
}

/// Whether a list has settings right beside it, and the working folder has none. Folders above the
/// list do not count, since it may be a temporary file below a folder that all users share.
fn uses_own_settings(list: &Declaration, working: &Path) -> bool {
    let own = uv_settings::nearest(list.folder());
    own.is_some_and(|file| file.parent() == Some(list.folder()))
        && uv_settings::nearest(working).is_none()
}

fn cannot_combine(reason: &str) -> Failure {
    Failure::new(format!(
        "`--requirements` cannot be combined with this script's metadata, because {reason}; declare \
         all libraries in one of the two files"
    ))
}

/// Fails if the script's `#!` line tells `uv run` to choose other packages.
fn check_shebang(script: &str) -> Result<(), String> {
    let shebang = script.lines().next().filter(|line| line.starts_with("#!"));
    let Some((_, arguments)) = shebang.and_then(|line| line.split_once("uv ")) else {
        return Ok(());
    };

    let chooses = |word: &&str| {
        RESOLVER_OPTIONS
            .iter()
            .any(|option| word.starts_with(option))
    };
    match arguments.split([' ', '\t', '=']).find(chooses) {
        Some(option) => Err(format!(
            "a job cannot apply `{option}` of the `#!` line; use `dependencies` or `[tool.uv]` in \
             the `# /// script` block instead"
        )),
        None => Ok(()),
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
pub(super) fn value<'a>(toml: &'a str, key: &str) -> Option<&'a str> {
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
            let is_index = line.starts_with("-i") || line.contains("-index-url");
            options.iter().any(|option| line.starts_with(option))
                || is_index && !line.contains("://")
                || ["file:", "${", "path =", "path="]
                    .iter()
                    .any(|mark| line.contains(mark))
                || words.any(|word| word.contains(['.', '/']) && exists(word))
        })
}

/// Whether a version meets specifiers such as `>=3.9, !=3.10.*`; `None` if they are malformed.
pub(super) fn matches(specifiers: &str, version: [u32; 3]) -> Option<bool> {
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
