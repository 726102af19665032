//! Settings from the cluster, a file, the environment and flags; later sources override earlier
//! ones. Start with [`Settings::load`].

use std::{
    collections::BTreeSet,
    io::Read,
    path::{Path, PathBuf},
};

use ipfs_kit_base::{OrderBy, PeerId, id_text};
use ipfs_kit_cluster::settings::members::MemberValues;

use super::{
    Config, ConfigError, handler_tables,
    keys::{self, KEYS, Key},
    plugins::{self, PluginSpec},
    repo::DEFAULT_FOLDER,
    tree::{self, Content, Node, Position},
    value::Value,
};

pub use super::origin::Origin;

/// The environment variable with the path of the settings file.
pub const FILE_VARIABLE: &str = "IPFS_KIT_CONFIG";
/// The system-wide settings folder.
pub const SYSTEM_FOLDER: &str = "/etc/ipfs_kit";
/// The variable of the Python package `ipfs_kit_py` that means `logging.level: debug`.
pub(crate) const DEBUG_VARIABLE: &str = "IPFS_KIT_MP_DEBUG";
/// Largest settings file, in bytes.
const MAX_FILE_BYTES: u64 = 256 * 1024;
/// Names of the settings file in a folder.
pub(super) const FILE_NAMES: [&str; 3] = ["config.yaml", "config.yml", "config.json"];

/// Folders to search for a settings file. Only the first file found is read.
#[derive(Debug, Clone, Default)]
pub struct Search {
    /// A file from a flag or the environment, which must exist.
    pub named: Option<PathBuf>,
    /// The working folder, whose file [adds some settings](super::working_folder).
    pub here: PathBuf,
    /// The repo.
    pub repo: Option<PathBuf>,
    /// The home folder.
    pub home: Option<PathBuf>,
    /// The system-wide folder.
    pub system: PathBuf,
}

impl Search {
    /// All candidate files, in order.
    pub fn candidates(&self) -> Vec<PathBuf> {
        if let Some(named) = &self.named {
            return vec![named.clone()];
        }

        let home = self.home.as_ref().map(|home| home.join(DEFAULT_FOLDER));
        let home = home.filter(|_| !self.skips_home());
        let folders = [self.repo.clone(), home, Some(self.system.clone())];
        let mut out = Vec::new();
        for folder in folders.into_iter().flatten() {
            let files = FILE_NAMES.iter().map(|name| folder.join(name));
            out.extend(files);
        }
        out.dedup();
        out
    }

    /// The first candidate that exists.
    pub fn first_existing(&self) -> Option<PathBuf> {
        self.candidates().into_iter().find(|path| path.exists())
    }

    /// Whether `path` is in a home folder that this user cannot enter, as is common
    /// after `sudo -u`.
    fn is_inaccessible(&self, path: &Path) -> bool {
        let is_required =
            [self.repo.as_deref(), Some(self.system.as_path())].contains(&path.parent());
        !is_required
            && path
                .symlink_metadata()
                .is_err_and(|e| e.kind() == std::io::ErrorKind::PermissionDenied)
    }

    /// Finds and reads the settings file; `None` if there is none.
    pub(super) fn find(&self) -> Result<Option<(PathBuf, String)>, ConfigError> {
        for path in self.candidates() {
            let failed = |reason: String| ConfigError::File {
                file: path.clone(),
                reason,
            };
            let file = match std::fs::File::open(&path) {
                Ok(file) => file,
                Err(e) if e.kind() == std::io::ErrorKind::NotFound && self.named.is_none() => {
                    continue;
                }
                Err(_) if self.named.is_none() && self.is_inaccessible(&path) => continue,
                Err(e) => return Err(failed(e.to_string())),
            };

            let text = read_text(file).map_err(failed)?;
            return Ok(Some((path, text)));
        }
        Ok(None)
    }

    /// The file that `config set` changes: the one that is read, or a new one in the repo. A file
    /// in `~/.ipfs_kit` is not changed for another repo.
    pub fn target(&self) -> Result<Option<PathBuf>, ConfigError> {
        if let Some(named) = &self.named {
            return Ok(Some(named.clone()));
        }

        let name = match self.find()? {
            Some((path, _)) if !self.is_inherited(&path) => return Ok(Some(path)),
            Some((path, _)) => path.file_name().unwrap_or_default().to_owned(),
            None => FILE_NAMES[0].into(),
        };
        Ok(self.repo.as_ref().map(|repo| repo.join(name)))
    }
}

/// Reads a settings file of at most [`MAX_FILE_BYTES`].
pub(super) fn read_text(file: std::fs::File) -> Result<String, String> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|e| e.to_string())?;

    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!(
            "larger than the limit of {} KiB; is it a settings file?",
            MAX_FILE_BYTES / 1024
        ));
    }
    String::from_utf8(bytes).map_err(|_| "not valid UTF-8".into())
}

/// The values of all settings, each with its origin. A [`Config`] is a view of those that it has
/// fields for.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The file that was read.
    pub file: Option<PathBuf>,
    /// Unknown settings in the file.
    pub unknown: Vec<ConfigError>,
    /// What keeps a daemon from starting, because it would run without a setting that its user has
    /// meant to give. Each is in `unknown` or `without_effect` too.
    pub mistakes: Vec<ConfigError>,
    /// Files and plugins that were skipped, with the reasons.
    pub without_effect: Vec<ConfigError>,
    pub plugins: Vec<PluginSpec>,
    /// The settings that some source has set, each at most once.
    pub(super) assignments: Vec<Assignment>,
}

/// The value that a file, a variable, a flag or the cluster gives to a setting.
#[derive(Debug, Clone)]
pub(super) struct Assignment {
    /// The setting's index in [`KEYS`].
    pub index: usize,
    pub value: Value,
    pub origin: Origin,
}

impl Assignment {
    pub(crate) fn key(&self) -> &'static Key {
        &KEYS[self.index]
    }
}

impl Settings {
    /// Reads the settings file, the environment variables, and what the cluster sets for this
    /// repo's node.
    pub fn load(
        search: &Search,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Settings, ConfigError> {
        let mut settings = match search.find()? {
            Some((path, text)) => Settings::read(&path, &text)?,
            None => Settings::default(),
        };
        let notice = search.inheritance_notice(settings.file.as_deref());
        settings.without_effect.extend(notice);

        let non_empty = |name: &str| variable(name).filter(|text| !text.trim().is_empty());
        if let Some(file) = search.working_file() {
            settings.add_working_file(&file, |name| non_empty(name).is_some())?;
        }

        for (index, key) in KEYS.iter().enumerate() {
            let mut text = non_empty(key.variable);
            if text.is_none() && key.name == "logging.level" {
                text = non_empty(DEBUG_VARIABLE)
                    .filter(|text| text.trim() == "1")
                    .map(|_| "debug".to_owned());
            }
            let Some(text) = text else { continue };

            let invalid = |reason| ConfigError::Variable {
                name: key.variable,
                reason: with_allowed(key, reason),
            };
            let value = key.shape.read(&text).map_err(invalid)?;
            validate(key, &value).map_err(invalid)?;
            settings.assign(index, value, Origin::Variable(key.variable));
        }

        if let Some(repo) = &search.repo {
            match MemberValues::load(repo) {
                Ok(values) => settings.add_cluster_values(&values, repo),
                Err(error) => settings.without_effect.push(ConfigError::Setting {
                    reason: error.to_string(),
                }),
            }
        }
        Ok(settings)
    }

    /// Parses a settings file.
    pub fn read(path: &Path, text: &str) -> Result<Settings, ConfigError> {
        let at = |position: Position, reason: String| ConfigError::Place {
            file: path.into(),
            line: position.line,
            column: position.column,
            reason,
        };

        if is_json(path) && !text.trim().is_empty() {
            check_json(text).map_err(|error| at(error.position, error.reason))?;
        }

        let root = tree::parse(text)
            .and_then(handler_tables::fold)
            .map_err(|error| at(error.position, error.reason))?;
        let mut settings = Settings {
            file: Some(path.into()),
            ..Settings::default()
        };
        settings.plugins = plugins::read(&root, text, |position, reason| {
            settings.without_effect.push(at(position, reason))
        });

        for (names, position, node) in root.leaves() {
            let name = names.join(".");
            let Some(index) = keys::position(&name) else {
                let is_plugin = name.split('.').next() == Some(plugins::KEY);
                if is_plugin || (keys::is_group(&name) && is_empty(node)) {
                    continue;
                }

                let error = at(position, unknown(&name));
                if is_near_miss(&name) {
                    settings.mistakes.push(error.clone());
                }
                settings.unknown.push(error);
                continue;
            };

            let key = &KEYS[index];
            let Some(value) = read_node(key, node)
                .map_err(|(position, reason)| at(position, with_allowed(key, reason)))?
            else {
                continue;
            };
            validate(key, &value).map_err(|reason| at(node.position, with_allowed(key, reason)))?;

            // An alias or a dotted name can set the same setting a second time.
            if let Some(earlier) = settings.assignment(index)
                && let Origin::File(_, line) = earlier.origin
            {
                if earlier.value != value {
                    let reason = format!(
                        "{name} is {value}, but line {line} sets it to {}; remove one of them",
                        earlier.value
                    );
                    return Err(at(position, reason));
                }
                continue;
            }
            settings.assign(index, value, Origin::File(path.into(), position.line));
        }
        Ok(settings)
    }

    /// Fails with the first of the [`Settings::mistakes`].
    pub fn check(&self) -> Result<(), ConfigError> {
        self.mistakes.first().cloned().map_or(Ok(()), Err)
    }

    /// Overrides a setting by a flag.
    pub fn flag(&mut self, name: &'static str, flag: &'static str, value: Value) {
        if let Some(index) = KEYS.iter().position(|key| key.name == name) {
            self.assign(index, value, Origin::Flag(flag));
        }
    }

    /// Sets the setting at `index` in [`KEYS`], replacing any earlier value.
    pub(super) fn assign(&mut self, index: usize, value: Value, origin: Origin) {
        self.assignments.retain(|earlier| earlier.index != index);
        self.assignments.push(Assignment {
            index,
            value,
            origin,
        });
    }

    /// The assignment of the setting at `index` in [`KEYS`], if any source sets it.
    pub(super) fn assignment(&self, index: usize) -> Option<&Assignment> {
        self.assignments
            .iter()
            .find(|assignment| assignment.index == index)
    }

    /// All assignments, in the order of [`KEYS`].
    fn sorted_assignments(&self) -> Vec<&Assignment> {
        let mut sorted: Vec<_> = self.assignments.iter().collect();
        sorted.order_by_key(|assignment| assignment.index);
        sorted
    }

    /// The configuration with these settings and the repo in `folder`.
    pub fn config(&self, folder: impl Into<PathBuf>) -> Result<Config, ConfigError> {
        let mut config = Config::new(folder);

        for assignment in self.sorted_assignments() {
            let key = assignment.key();
            let conflict = |reason| ConfigError::Together {
                reason: format!("{} ({}) {reason}", key.name, assignment.origin),
            };
            key.set(&mut config, &assignment.value).map_err(conflict)?;
        }

        let conflict = |e: ipfs_kit_base::dag::DagError| ConfigError::Together {
            reason: format!("`import.*`: {e}"),
        };
        config.import.validate().map_err(conflict)?;
        Ok(config)
    }

    /// The text of the settings file `path` with all settings that were given, and their names.
    pub fn written(&self, path: &Path) -> Result<(String, Vec<&'static str>), ConfigError> {
        let mut own = self.sorted_assignments();
        own.retain(|assignment| !assignment.origin.is_cluster());

        let mut text = if is_json(path) && own.is_empty() {
            "{}\n".to_owned()
        } else {
            String::new()
        };
        for assignment in &own {
            let key = assignment.key();
            text = match &assignment.value {
                // Joining the items would confuse a comma inside one with a separator.
                Value::List(items) => set_words(path, &text, key, items)?,
                value => set(path, &text, key, &value.to_string())?,
            };
        }

        let text = plugins::append(text, &self.plugins, is_json(path));
        let names = own.iter().map(|assignment| assignment.key().name).collect();
        Ok((text, names))
    }

    /// Notes about ignored settings, for users.
    pub fn notes(&self) -> Vec<String> {
        let unknown = self
            .unknown
            .iter()
            .map(|unknown| format!("note: {unknown}; it is ignored"));
        let skipped = self
            .without_effect
            .iter()
            .map(|skipped| format!("note: {skipped}"));
        unknown.chain(skipped).collect()
    }

    /// The value of the setting `name`, which is in [`KEYS`]: the one that was given, or its
    /// default.
    pub fn get(&self, name: &str) -> Value {
        let wanted = keys::position(name).expect("the code reads only settings of the table");
        match self.assignment(wanted) {
            Some(assignment) => assignment.value.clone(),
            None => KEYS[wanted].value(&Config::new("")),
        }
    }

    /// Whether any source sets the setting `name`.
    pub fn is_set(&self, name: &str) -> bool {
        keys::position(name).is_some_and(|index| self.assignment(index).is_some())
    }

    /// The value of a text setting; `None` if it is unset.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        match self.get(name) {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a list setting; empty if it is unset.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        match self.get(name) {
            Value::List(items) => items,
            _ => Vec::new(),
        }
    }

    /// The value of a path setting, resolved by [`Config::path`]; `None` if it is unset.
    pub(super) fn path(&self, name: &str, config: &Config) -> Option<PathBuf> {
        let text = self.text(name)?;
        Some(config.path(Path::new(&text), std::env::var_os("HOME")))
    }

    /// The value of a setting, with the changes that were made to `config` after
    /// [`Settings::config`].
    pub fn value(&self, key: &Key, config: &Config) -> Value {
        // `Config` has only the role that a preset stands for.
        let is_preset = key.name == "role" && self.preset().is_some();
        if key.is_in_config() && !is_preset {
            key.value(config)
        } else {
            super::retrieval::redact(
                key.name,
                handler_tables::redact(key.name, self.get(key.name)),
            )
        }
    }

    /// The name of the space in which records about CIDs are shared, if any, and the authors whose
    /// records are taken.
    pub fn metadata_space(&self, _config: &Config) -> Option<(String, BTreeSet<PeerId>)> {
        let name = self.text("metadata.space")?;
        let authors = self
            .list("metadata.authors")
            .iter()
            .filter_map(|text| id_text::decode(text).ok())
            .collect();
        Some((name, authors))
    }

    /// The source of a setting's value.
    pub fn origin(&self, key: &Key) -> Origin {
        self.assignments
            .iter()
            .find(|assignment| assignment.key().name == key.name)
            .map_or(Origin::Default, |assignment| assignment.origin.clone())
    }
}

/// Whether the file name has the extension `.json`.
pub fn is_json(path: &Path) -> bool {
    path.extension()
        .is_some_and(|ending| ending.eq_ignore_ascii_case("json"))
}

/// Checks that `text` is strict JSON, since the tree parser would also accept YAML.
fn check_json(text: &str) -> Result<(), tree::ParseError> {
    let Err(error) = serde_json::from_str::<serde_json::Value>(text) else {
        return Ok(());
    };

    // serde_json appends the position to its message; it is reported separately here.
    let message = error.to_string();
    let reason = message.split(" at line ").next().unwrap_or(&message);
    Err(tree::ParseError {
        position: Position {
            line: error.line().max(1),
            column: error.column().max(1),
        },
        reason: format!("invalid JSON: {reason}"),
    })
}

/// A message about an unknown setting.
pub fn unknown(name: &str) -> String {
    if name == plugins::KEY {
        return "edit the settings file to change plugins; `ipfs-kit plugin ls` shows them".into();
    }

    if is_of_cluster(name) {
        return format!("`{name}` is a setting of the cluster; use `ipfs-kit cluster config`");
    }

    if keys::is_group(name) {
        return format!("`{name}` is a group of settings; put `NAME: VALUE` on the lines below it");
    }

    // Escaped, because the mistake may be a character that looks like another, or like none.
    let shown: String = name
        .chars()
        .take(80)
        .flat_map(char::escape_default)
        .collect();
    match keys::nearest(name) {
        Some(nearest) => format!("there is no setting '{shown}'; did you mean '{nearest}'?"),
        None => format!("there is no setting '{shown}'; `ipfs-kit config show` lists them all"),
    }
}

fn is_of_cluster(name: &str) -> bool {
    ipfs_kit_cluster::settings::own_keys().any(|key| key.name == name)
}

/// Whether an unknown name is probably meant for a known setting. Other names may be those of a
/// later release, or of another program.
fn is_near_miss(name: &str) -> bool {
    keys::nearest(name).is_some() || keys::is_group(name) || is_of_cluster(name)
}

/// Whether the value is missing, null or an empty table.
fn is_empty(node: &Node) -> bool {
    match &node.content {
        Content::Scalar(text) => matches!(text.as_str(), "" | "null" | "~"),
        Content::List(_) => false,
        Content::Map { entries, .. } => entries.is_empty(),
    }
}

/// Completes `reason` to a sentence with the setting's name and its allowed values.
pub(super) fn with_allowed(key: &Key, reason: String) -> String {
    format!("{} {reason}; allowed: {}", key.name, key.shape.allowed())
}

/// Applies a value to a scratch configuration, to report errors with their position.
pub(super) fn validate(key: &Key, value: &Value) -> Result<(), String> {
    key.set(&mut Config::new("/"), value)
}

/// Converts a value of the file; `None` if it is empty or null.
fn read_node(key: &Key, node: &Node) -> Result<Option<Value>, (Position, String)> {
    let value = match &node.content {
        Content::Scalar(_) if is_empty(node) => return Ok(None),
        Content::Scalar(text) if key.shape.is_list() => {
            key.shape.read_list(std::iter::once(text.as_str()))
        }
        Content::Scalar(text) => key.shape.read(text),
        Content::List(items) if key.shape.is_list() => {
            let mut texts = Vec::new();
            for item in items {
                let Content::Scalar(text) = &item.content else {
                    return Err((item.position, "contains a nested list or table".into()));
                };
                texts.push(text.as_str());
            }
            key.shape.read_list(texts.into_iter())
        }
        Content::List(_) => Err("is a list, but takes a single value".into()),
        Content::Map { .. } => Err("is a table, but takes a value".into()),
    };

    value.map(Some).map_err(|reason| (node.position, reason))
}

/// The name that the file uses for the setting: an alias if only that is present.
pub(super) fn name_in(text: &str, key: &Key) -> &'static str {
    let root = tree::parse(text);
    let is_present = |name: &str| {
        root.iter()
            .flat_map(Node::leaves)
            .any(|(names, ..)| names.join(".") == name)
    };
    let alias = keys::SPELLINGS
        .iter()
        .find(|(alias, name)| *name == key.name && !is_present(name) && is_present(alias));
    alias.map_or(key.name, |(alias, _)| alias)
}

/// Changes one setting in the text of a file; the rest stays unchanged.
pub fn set(path: &Path, text: &str, key: &Key, typed: &str) -> Result<String, ConfigError> {
    let invalid = |reason| ConfigError::Setting {
        reason: with_allowed(key, reason),
    };
    let value = key.shape.read(typed).map_err(invalid)?;
    validate(key, &value).map_err(invalid)?;

    let words = match value {
        Value::List(items) => items,
        Value::Flag(on) => vec![on.to_string()],
        _ => vec![typed.trim().to_owned()],
    };
    set_words(path, text, key, &words)
}

fn set_words(path: &Path, text: &str, key: &Key, words: &[String]) -> Result<String, ConfigError> {
    let names: Vec<&str> = name_in(text, key).split('.').collect();
    let edited = super::edit::set(text, &names, words, key.shape.is_list(), is_json(path))
        .map_err(|reason| ConfigError::File {
            file: path.into(),
            reason,
        })?;
    Settings::read(path, &edited)?;
    Ok(edited)
}

#[cfg(test)]
mod tests;
