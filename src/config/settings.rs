//! Settings from the cluster, a file, the environment and flags; later sources override earlier
//! ones. Start with [`Settings::load`].

use std::{
    collections::{BTreeSet, HashSet},
    io::Read,
    path::{Path, PathBuf},
};

use super::{
    Config, ConfigError, handler_tables,
    keys::{self, KEYS, Key},
    plugins::{self, PluginSpec},
    repo::DEFAULT_FOLDER,
    tree::{self, Content, Node, Position},
    value::Value,
};
use crate::{
    base::{PeerId, id_text},
    cluster::settings::members::MemberValues,
};

pub use super::origin::Origin;

/// The environment variable with the path of the settings file.
pub const FILE_VARIABLE: &str = "IPFS_KIT_CONFIG";
/// The system-wide settings folder.
pub const SYSTEM_FOLDER: &str = "/etc/ipfs_kit";
/// The variable of the Python package `ipfs_kit_py` that means `logging.level: debug`.
pub const DEBUG_VARIABLE: &str = "IPFS_KIT_MP_DEBUG";
/// Largest settings file, in bytes.
const MAX_FILE_BYTES: u64 = 256 * 1024;
/// File names in the working folder, and in other folders.
const HERE: [&str; 3] = ["ipfs_config.yaml", "ipfs_config.yml", "ipfs_config.json"];
const ELSEWHERE: [&str; 3] = ["config.yaml", "config.yml", "config.json"];

/// Folders to search for a settings file. Only the first file found is read.
#[derive(Debug, Clone, Default)]
pub struct Search {
    /// A file from a flag or the environment, which must exist.
    pub named: Option<PathBuf>,
    /// The working folder.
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
        let here = HERE.iter().map(|name| self.here.join(name));
        let home = self.home.as_ref().map(|home| home.join(DEFAULT_FOLDER));
        let folders = [self.repo.clone(), home, Some(self.system.clone())];
        let mut out: Vec<PathBuf> = here.collect();
        for folder in folders.into_iter().flatten() {
            let files = ELSEWHERE.iter().map(|name| folder.join(name));
            out.extend(files);
        }
        out.dedup();
        out
    }

    /// The first candidate that exists.
    pub(crate) fn first_existing(&self) -> Option<PathBuf> {
        self.candidates().into_iter().find(|path| path.exists())
    }

    /// Whether `path` is in a working or home folder that cannot be entered, as `sudo -u` leaves
    /// them.
    fn is_out_of_reach(&self, path: &Path) -> bool {
        let is_required =
            [self.repo.as_deref(), Some(self.system.as_path())].contains(&path.parent());
        !is_required
            && path
                .symlink_metadata()
                .is_err_and(|e| e.kind() == std::io::ErrorKind::PermissionDenied)
    }

    /// Finds and reads the settings file; `None` if there is none. `passed` gets the reasons for
    /// skipped files.
    fn find(
        &self,
        passed: &mut Vec<ConfigError>,
    ) -> Result<Option<(PathBuf, String)>, ConfigError> {
        let here: Vec<PathBuf> = HERE.iter().map(|name| self.here.join(name)).collect();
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
                Err(_) if self.named.is_none() && self.is_out_of_reach(&path) => continue,
                Err(e) => return Err(failed(e.to_string())),
            };
            if self.named.is_none() && here.contains(&path) && !trusted(&file) {
                let why = "it belongs to another user, who could decide what this program does, and is not read; \
                           take it over, or name it with --config";
                passed.push(failed(why.into()));
                continue;
            }
            let mut bytes = Vec::new();
            file.take(MAX_FILE_BYTES + 1)
                .read_to_end(&mut bytes)
                .map_err(|e| failed(e.to_string()))?;
            if bytes.len() as u64 > MAX_FILE_BYTES {
                return Err(failed(format!(
                    "it has more than {} KiB; is it a settings file?",
                    MAX_FILE_BYTES / 1024
                )));
            }
            let text =
                String::from_utf8(bytes).map_err(|_| failed("it is not text in UTF-8".into()))?;
            return Ok(Some((path, text)));
        }
        Ok(None)
    }

    /// The file that `config set` changes: the one that is read, or a new one in the repo.
    pub fn target(&self) -> Result<Option<PathBuf>, ConfigError> {
        if let Some(named) = &self.named {
            return Ok(Some(named.clone()));
        }
        let found = self.find(&mut Vec::new())?.map(|(path, _)| path);
        Ok(found.or_else(|| self.repo.as_ref().map(|repo| repo.join(ELSEWHERE[0]))))
    }
}

/// Whether a file from the working folder belongs to the current user or root.
fn trusted(file: &std::fs::File) -> bool {
    use std::os::unix::fs::MetadataExt;
    let me = rustix::process::geteuid().as_raw();
    file.metadata()
        .is_ok_and(|facts| facts.uid() == me || facts.uid() == 0)
}

/// The values of all settings, each with its origin. A [`Config`] is a view of those that it has
/// fields for.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The file that was read.
    pub file: Option<PathBuf>,
    /// Unknown settings in the file.
    pub unknown: Vec<ConfigError>,
    /// Known settings without effect, each name once; and skipped files.
    pub without_effect: Vec<ConfigError>,
    pub(crate) plugins: Vec<PluginSpec>,
    pub(super) chosen: Vec<(usize, Value, Origin)>,
}

impl Settings {
    /// Reads the settings file, the environment variables, and what the cluster sets for this
    /// repo's node.
    pub fn load(
        search: &Search,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Settings, ConfigError> {
        let mut passed = Vec::new();
        let mut out = match search.find(&mut passed)? {
            Some((path, text)) => Settings::read(&path, &text)?,
            None => Settings::default(),
        };
        out.without_effect.append(&mut passed);
        let set = |name: &str| variable(name).filter(|text| !text.trim().is_empty());
        for (index, key) in KEYS.iter().enumerate() {
            let mut text = set(key.variable);
            if text.is_none() && key.name == "logging.level" {
                text = set(DEBUG_VARIABLE)
                    .filter(|text| text.trim() == "1")
                    .map(|_| "debug".to_owned());
            }
            let Some(text) = text else { continue };
            let wrong = |reason| ConfigError::Variable {
                name: key.variable,
                reason: with_allowed(key, reason),
            };
            let value = key.shape.read(&text).map_err(wrong)?;
            validate(key, &value).map_err(wrong)?;
            out.chosen.retain(|(other, ..)| *other != index);
            out.chosen
                .push((index, value, Origin::Variable(key.variable)));
        }
        if let Some(repo) = &search.repo {
            match MemberValues::load(repo) {
                Ok(values) => out.add_cluster_values(&values, repo),
                Err(error) => out.without_effect.push(ConfigError::Setting {
                    reason: error.to_string(),
                }),
            }
        }
        Ok(out)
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
            let checked: Result<serde_json::Value, _> = serde_json::from_str(text);
            if let Err(error) = checked {
                let position = Position {
                    line: error.line().max(1),
                    column: error.column().max(1),
                };
                let whole = error.to_string();
                let reason = whole.split(" at line ").next().unwrap_or(&whole);
                return Err(at(position, format!("this is no JSON: {reason}")));
            }
        }
        let root = tree::parse(text)
            .and_then(handler_tables::fold)
            .map_err(|wrong| at(wrong.position, wrong.reason))?;
        let mut out = Settings {
            file: Some(path.into()),
            ..Settings::default()
        };
        out.plugins = plugins::read(&root, text, |position, reason| {
            out.without_effect.push(at(position, reason))
        });
        let mut named = HashSet::new();
        for (names, position, node) in root.leaves() {
            let name = names.join(".");
            let Some(index) = keys::position(&name) else {
                match keys::without_effect(&name) {
                    Some(known) if named.insert(known) => {
                        out.without_effect.push(at(position, unknown(known)))
                    }
                    Some(_) => {}
                    None if name.split('.').next() == Some(plugins::KEY) => {}
                    None => out.unknown.push(at(position, unknown(&name))),
                }
                continue;
            };
            let key = &KEYS[index];
            let Some(value) = read_node(key, node)
                .map_err(|(position, reason)| at(position, with_allowed(key, reason)))?
            else {
                continue;
            };
            validate(key, &value).map_err(|reason| at(node.position, with_allowed(key, reason)))?;
            if let Some((_, other, Origin::File(_, line))) =
                out.chosen.iter().find(|(other, ..)| *other == index)
            {
                if *other != value {
                    let reason = format!(
                        "{name} is {value}, and line {line}, which is the same setting, says {other}"
                    );
                    return Err(at(position, format!("{reason}; keep one of them")));
                }
                continue;
            }
            out.chosen
                .push((index, value, Origin::File(path.into(), position.line)));
        }
        Ok(out)
    }

    /// Overrides a setting by a flag.
    pub fn flag(&mut self, name: &'static str, flag: &'static str, value: Value) {
        if let Some(index) = KEYS.iter().position(|key| key.name == name) {
            self.chosen.retain(|(other, ..)| *other != index);
            self.chosen.push((index, value, Origin::Flag(flag)));
        }
    }

    /// The configuration with these settings and the repo in `folder`.
    pub fn config(&self, folder: impl Into<PathBuf>) -> Result<Config, ConfigError> {
        let mut config = Config::new(folder);
        let mut chosen: Vec<_> = self.chosen.iter().collect();
        chosen.sort_by_key(|(index, ..)| *index);
        for (index, value, origin) in chosen {
            let key = &KEYS[*index];
            let wrong = |reason| ConfigError::Together {
                reason: format!("{} ({origin}) {reason}", key.name),
            };
            key.set(&mut config, value).map_err(wrong)?;
        }
        let wrong = |e: crate::dag::DagError| ConfigError::Together {
            reason: format!("the import.… settings: {e}"),
        };
        config.import.validate().map_err(wrong)?;
        Ok(config)
    }

    /// The text of the settings file `path` with all settings that were given, and their names.
    pub fn written(&self, path: &Path) -> Result<(String, Vec<&'static str>), ConfigError> {
        let own = self
            .chosen
            .iter()
            .filter(|(.., origin)| !origin.is_cluster());
        let mut chosen: Vec<_> = own
            .map(|(index, value, _)| (&KEYS[*index], value))
            .collect();
        chosen.sort_by_key(|(key, _)| keys::position(key.name));
        let mut text = if is_json(path) && chosen.is_empty() {
            "{}\n".to_owned()
        } else {
            String::new()
        };
        for (key, value) in &chosen {
            text = match value {
                // Their text could not tell a comma in an item from one between two.
                Value::List(items) => set_words(path, &text, key, items)?,
                value => set(path, &text, key, &value.to_string())?,
            };
        }
        let text = plugins::append(text, &self.plugins, is_json(path));
        Ok((text, chosen.iter().map(|(key, _)| key.name).collect()))
    }

    /// Notes about ignored settings, for users.
    pub fn notes(&self) -> Vec<String> {
        let unknown = self
            .unknown
            .iter()
            .map(|unknown| format!("note: {unknown}; it is ignored"));
        unknown
            .chain(
                self.without_effect
                    .iter()
                    .map(|known| format!("note: {known}")),
            )
            .collect()
    }

    /// The value of the setting `name`, which is in [`KEYS`]: the one that was given, or its
    /// default.
    pub(crate) fn get(&self, name: &str) -> Value {
        let wanted = keys::position(name).expect("the code reads only settings of the table");
        match self.chosen.iter().find(|(index, ..)| *index == wanted) {
            Some((_, value, _)) => value.clone(),
            None => KEYS[wanted].value(&Config::new("")),
        }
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
        let Value::Text(name) = self.get("metadata.space") else {
            return None;
        };
        let authors = match self.get("metadata.authors") {
            Value::List(authors) => authors
                .iter()
                .filter_map(|text| id_text::decode(text).ok())
                .collect(),
            _ => BTreeSet::new(),
        };
        Some((name, authors))
    }

    /// The source of a setting's value.
    pub fn origin(&self, key: &Key) -> Origin {
        let found = self
            .chosen
            .iter()
            .find(|(index, ..)| KEYS[*index].name == key.name);
        found.map_or(Origin::Default, |(_, _, origin)| origin.clone())
    }
}

/// Whether the file name has the extension `.json`.
pub fn is_json(path: &Path) -> bool {
    path.extension()
        .is_some_and(|ending| ending.eq_ignore_ascii_case("json"))
}

/// A message about an unknown setting.
pub fn unknown(name: &str) -> String {
    if name == plugins::KEY {
        return "plugins are written into the settings file by hand; 'ipfs-kit plugin list' shows them".into();
    }
    if let Some(known) = keys::without_effect(name) {
        return format!("'{known}' has no effect yet");
    }
    let shown: String = name.chars().take(80).collect();
    match keys::nearest(name) {
        Some(nearest) => format!("there is no setting '{shown}'; the nearest is '{nearest}'"),
        None => format!("there is no setting '{shown}'; 'ipfs-kit config show' lists them all"),
    }
}

pub(super) fn with_allowed(key: &Key, reason: String) -> String {
    format!("{} {reason}; allowed: {}", key.name, key.shape.allowed())
}

/// Applies a value to a scratch configuration, to report errors with their position.
pub(super) fn validate(key: &Key, value: &Value) -> Result<(), String> {
    key.set(&mut Config::new("/"), value)
}

/// Converts a value of the file; `None` if it is empty or null.
fn read_node(key: &Key, node: &Node) -> Result<Option<Value>, (Position, String)> {
    match &node.content {
        Content::Scalar(text) if text.is_empty() || text == "null" || text == "~" => Ok(None),
        Content::Scalar(text) if key.shape.is_list() => key
            .shape
            .read_list(std::iter::once(text.as_str()))
            .map(Some)
            .map_err(|e| (node.position, e)),
        Content::Scalar(text) => key
            .shape
            .read(text)
            .map(Some)
            .map_err(|e| (node.position, e)),
        Content::List(items) if key.shape.is_list() => {
            let mut texts = Vec::new();
            for item in items {
                match &item.content {
                    Content::Scalar(text) => texts.push(text.as_str()),
                    _ => return Err((item.position, "holds more than words".into())),
                }
            }
            key.shape
                .read_list(texts.into_iter())
                .map(Some)
                .map_err(|e| (node.position, e))
        }
        Content::List(_) => Err((node.position, "is a list, but has one value".into())),
        Content::Map { .. } => Err((
            node.position,
            "has settings below it, but is one itself".into(),
        )),
    }
}

/// The name that the file uses for the setting: an alias if only that is present.
pub(super) fn name_in(text: &str, key: &Key) -> &'static str {
    let root = tree::parse(text);
    let there = |name: &str| {
        root.iter()
            .flat_map(Node::leaves)
            .any(|(names, ..)| names.join(".") == name)
    };
    let other = keys::SPELLINGS
        .iter()
        .find(|(other, name)| *name == key.name && !there(name) && there(other));
    other.map_or(key.name, |(other, _)| other)
}

/// Changes one setting in the text of a file; the rest stays unchanged.
pub fn set(path: &Path, text: &str, key: &Key, typed: &str) -> Result<String, ConfigError> {
    let wrong = |reason| ConfigError::Setting {
        reason: with_allowed(key, reason),
    };
    let value = key.shape.read(typed).map_err(wrong)?;
    validate(key, &value).map_err(wrong)?;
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
mod tests {
    use super::*;

    fn none(_: &str) -> Option<String> {
        None
    }

    fn search(root: &Path) -> Search {
        for folder in ["here", "repo", "home/.ipfs_kit", "etc"] {
            std::fs::create_dir_all(root.join(folder)).unwrap();
        }
        Search {
            named: None,
            here: root.join("here"),
            repo: Some(root.join("repo")),
            home: Some(root.join("home")),
            system: root.join("etc"),
        }
    }

    #[test]
    fn the_first_file_is_read_and_no_other() {
        let root = tempfile::tempdir().unwrap();
        let mut search = search(root.path());
        let name = |settings: &Settings| settings.config("/r").unwrap().dht_namespace;
        assert_eq!(name(&Settings::load(&search, &none).unwrap()), None);
        let files = [
            "etc/config.json",
            "home/.ipfs_kit/config.yaml",
            "repo/config.json",
            "repo/config.yaml",
            "here/ipfs_config.json",
            "here/ipfs_config.yaml",
        ];
        for (n, file) in files.iter().enumerate() {
            let path = root.path().join(file);
            let text = match file.ends_with("json") {
                true => format!("{{\"dht\": {{\"namespace\": \"n{n}\"}}}}"),
                false => format!("dht:\n  namespace: n{n}\n"),
            };
            std::fs::write(&path, text).unwrap();
            let settings = Settings::load(&search, &none).unwrap();
            assert_eq!(name(&settings), Some(format!("n{n}")), "{file}");
            assert_eq!(settings.file.as_deref(), Some(path.as_path()));
            assert_eq!(search.target().unwrap(), Some(path));
        }
        search.named = Some(root.path().join("etc/config.json"));
        assert_eq!(
            name(&Settings::load(&search, &none).unwrap()),
            Some("n0".into())
        );
        search.named = Some(root.path().join("nowhere.yaml"));
        assert!(
            Settings::load(&search, &none)
                .unwrap_err()
                .to_string()
                .contains("nowhere.yaml")
        );
        search.named = Some("/dev/null".into());
        assert_eq!(name(&Settings::load(&search, &none).unwrap()), None);
    }

    #[test]
    fn flags_beat_the_environment_which_beats_the_file() {
        let text = "swarm:\n  connections: 7\n  known_peers: 20\nlogging: {level: warn}\n";
        let root = tempfile::tempdir().unwrap();
        let search = search(root.path());
        std::fs::write(root.path().join("here/ipfs_config.yaml"), text).unwrap();
        let variables = |name: &str| (name == "IPFS_KIT_SWARM_CONNECTIONS").then(|| "8".to_owned());
        let mut settings = Settings::load(&search, &variables).unwrap();
        let limits = |settings: &Settings| settings.config("/r").unwrap().limits;
        assert_eq!(
            (limits(&settings).connections, limits(&settings).known_peers),
            (8, 20)
        );
        settings.flag("swarm.connections", "--connections", Value::Number(9));
        assert_eq!(limits(&settings).connections, 9);
        let origin = |name: &str| settings.origin(keys::find(name).unwrap()).to_string();
        assert_eq!(origin("swarm.connections"), "--connections");
        assert!(
            origin("swarm.known_peers").ends_with("ipfs_config.yaml:3"),
            "{}",
            origin("swarm.known_peers")
        );
        assert_eq!(origin("role"), "default");
        // The old debug variable, and IPFS_KIT_LOG, which overrides it.
        let old = |name: &str| (name == DEBUG_VARIABLE).then(|| "1".to_owned());
        assert_eq!(
            Settings::load(&search, &old)
                .unwrap()
                .config("/r")
                .unwrap()
                .log
                .level,
            "debug"
        );
        let both = |name: &str| match name {
            DEBUG_VARIABLE => Some("1".to_owned()),
            "IPFS_KIT_LOG" => Some("error".to_owned()),
            _ => None,
        };
        assert_eq!(
            Settings::load(&search, &both)
                .unwrap()
                .config("/r")
                .unwrap()
                .log
                .level,
            "error"
        );
        let bad = |name: &str| (name == "IPFS_KIT_WORKERS").then(|| "many".to_owned());
        let error = Settings::load(&search, &bad).unwrap_err().to_string();
        assert!(
            error.contains("IPFS_KIT_WORKERS") && error.contains("1 to 1024"),
            "{error}"
        );
    }

    #[test]
    fn mistakes_are_named_with_file_line_column_and_what_is_allowed() {
        let read = |text: &str| Settings::read(Path::new("f.yaml"), text);
        for (text, words) in [
            (
                "swarm:\n  connections: many\n",
                "f.yaml:2:16: swarm.connections is 'many', which is no whole number; allowed: 1 to 100000",
            ),
            (
                "role: king\n",
                "f.yaml:1:7: role is 'king'; allowed: auto, gateway, observer, master, worker or leecher",
            ),
            (
                "swarm:\n  listen:\n    - /ip4/1.2.3.4\n",
                "f.yaml:3:5: swarm.listen cannot be used: '/ip4/1.2.3.4'",
            ),
            (
                "storage: {segment_size: 2XB}\n",
                "f.yaml:1:25: storage.segment_size is '2XB', which is no size",
            ),
            (
                "timeouts:\n  api: soon\n",
                "f.yaml:2:8: timeouts.api is 'soon', which is no span of time",
            ),
            ("timeouts: 7\nrole: {a: b\n", "f.yaml:"),
            ("role: [master]\n", "f.yaml:1:7: role is a list"),
            (
                "api: {address: '0.0.0.0'}\n",
                "f.yaml:1:16: api.address cannot be used: '0.0.0.0' is no address",
            ),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.starts_with(words), "{text}: {error}");
        }
        let error = Settings::read(Path::new("f.json"), "{\n  \"role\": \"worker\",\n}")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("f.json:3:1: this is no JSON: trailing comma"),
            "{error}"
        );
        let settings = read("swarm:\n  connection: 7\nplugins: []\nrole: worker\n").unwrap();
        let unknown: Vec<String> = settings.unknown.iter().map(ToString::to_string).collect();
        assert_eq!(
            unknown[0],
            "f.yaml:2:3: there is no setting 'swarm.connection'; the nearest is 'swarm.connections'"
        );
        assert_eq!(unknown.len(), 1, "{unknown:?}");
        assert_eq!(settings.without_effect, []);
        assert_eq!(
            settings.config("/r").unwrap().role,
            Some(crate::base::Role::Worker)
        );
        // Each is valid alone, but not together.
        let settings = read("import: {hash: sha1, cid_version: 0}").unwrap();
        assert!(
            settings
                .config("/r")
                .unwrap_err()
                .to_string()
                .contains("CID version 1")
        );
        assert!(
            read("role:\nlogging:\n  level: ~\n")
                .unwrap()
                .config("/r")
                .unwrap()
                .role
                .is_none()
        );
    }

    #[test]
    fn names_from_python_package_files_are_known() {
        let read = |text: &str| Settings::read(Path::new("f.yaml"), text);
        let text = "role: worker\nresources:\n  max_memory: 4GB\n  max_storage: 100GB\n\
                    cache: {memory_size: 64MB, disk_size: 1GB, disk_path: /tmp/cache}\n\
                    timeouts: {api: 30, gateway: 60, peer_connect: 10}\n\
                    logging: {level: info, file: kit.log}\n\
                    plugins:\n  - name: one\n    path: x\n";
        let settings = read(text).unwrap();
        assert_eq!(settings.unknown, []);
        assert_eq!(settings.without_effect.len(), keys::WITHOUT_EFFECT.len());
        assert_eq!(
            settings.config("/r").unwrap().storage.max,
            Some(100_000_000_000)
        );
        assert!(
            settings
                .origin(keys::find("storage.max").unwrap())
                .to_string()
                .ends_with("f.yaml:4")
        );
        assert_eq!(
            read("plugins: {one: {a: 1}, two: {b: 2}}")
                .unwrap()
                .without_effect
                .len(),
            1
        );

        let both = |one, other| {
            read(&format!(
                "storage: {{max: {one}}}\nresources: {{max_storage: {other}}}\n"
            ))
        };
        assert_eq!(
            both("2GB", "2000MB")
                .unwrap()
                .config("/r")
                .unwrap()
                .storage
                .max,
            Some(2_000_000_000)
        );
        let error = both("2GB", "3GB").unwrap_err().to_string();
        assert!(
            error.starts_with("f.yaml:2:13: resources.max_storage is ") && error.contains("line 1"),
            "{error}"
        );

        let key = keys::find("resources.max_storage").unwrap();
        assert_eq!(key.name, "storage.max");
        let set = |text| set(Path::new("f.yaml"), text, key, "3GB").unwrap();
        assert_eq!(
            set("resources:\n  max_storage: 2GB\n"),
            "resources:\n  max_storage: 3GB\n"
        );
        assert_eq!(
            set("role: worker\n"),
            "role: worker\nstorage:\n  max: 3GB\n"
        );
    }

    #[test]
    fn written_settings_round_trip() {
        let set = |name: &str| match name {
            "IPFS_KIT_SWARM_LISTEN" => {
                Some("/ip4/0.0.0.0/tcp/1,/ip4/0.0.0.0/udp/1/quic-v1".to_owned())
            }
            "IPFS_KIT_IMPORT_CID_VERSION" => Some("1".to_owned()),
            "IPFS_KIT_IMPORT_RAW_LEAVES" => Some("false".to_owned()),
            "IPFS_KIT_CLUSTER_TOKEN_FILE" => Some("~/a: token #1".to_owned()),
            "IPFS_KIT_STORAGE_GC_INTERVAL" => Some("0".to_owned()),
            "IPFS_KIT_STORAGE_MAX" => Some("1.5GB".to_owned()),
            _ => None,
        };
        let root = tempfile::tempdir().unwrap();
        let mut settings = Settings::load(&search(root.path()), &set).unwrap();
        settings.flag("role", "--role", Value::Text("worker".into()));
        let all = |settings: &Settings| -> Vec<String> {
            let config = settings.config("/r").unwrap();
            KEYS.iter().map(|key| key.shown(&config)).collect()
        };
        for name in ["f.yaml", "f.json"] {
            let (text, saved) = settings.written(Path::new(name)).unwrap();
            assert_eq!((saved.len(), saved[0]), (7, "swarm.listen"));
            assert_eq!(
                all(&Settings::read(Path::new(name), &text).unwrap()),
                all(&settings),
                "{text}"
            );
            let (text, _) = Settings::default().written(Path::new(name)).unwrap();
            assert_eq!(
                all(&Settings::read(Path::new(name), &text).unwrap()),
                all(&Settings::default()),
                "{text}"
            );
        }
    }

    #[test]
    fn commas_in_the_items_of_a_list_are_written() {
        let path = Path::new("f.yaml");
        let settings = Settings::read(
            path,
            "tasks:\n  handlers:\n    - thumb=/bin/convert scale=1,fps=1\n",
        )
        .unwrap();
        let (text, _) = settings.written(path).unwrap();
        assert_eq!(
            Settings::read(path, &text).unwrap().chosen[0].1,
            settings.chosen[0].1,
            "{text}"
        );
    }

    #[test]
    fn a_value_is_checked_before_it_is_written() {
        let key = keys::find("swarm.connections").unwrap();
        let text = "role: worker # mine\n";
        let path = Path::new("f.yaml");
        assert_eq!(
            set(path, text, key, "70").unwrap(),
            "role: worker # mine\nswarm:\n  connections: 70\n"
        );
        assert!(
            set(path, text, key, "0")
                .unwrap_err()
                .to_string()
                .contains("1 to 100000")
        );
        let listen = keys::find("swarm.listen").unwrap();
        let two = set(
            path,
            text,
            listen,
            "/ip4/0.0.0.0/tcp/1,/ip4/0.0.0.0/udp/1/quic-v1",
        )
        .unwrap();
        assert!(
            two.ends_with("listen: [/ip4/0.0.0.0/tcp/1, /ip4/0.0.0.0/udp/1/quic-v1]\n"),
            "{two}"
        );
        // Found by fuzzing: a YAML text in a .json file was edited as JSON.
        let yaml = "# c\nrole: worker\nlogging: # few\n";
        assert!(
            set(Path::new("f.json"), yaml, key, "70")
                .unwrap_err()
                .to_string()
                .contains("no JSON")
        );
        let json = set(Path::new("f.json"), "", key, "70").unwrap();
        assert_eq!(json, "{\n  \"swarm\": {\"connections\": 70}\n}\n");
    }
}
