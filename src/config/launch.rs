//! Where the last daemon of a repo took its settings from, so that commands read and change the
//! same ones.
//!
//! A daemon writes this record once it has locked its repo, and never takes settings from it.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use ipfs_kit_store::{owner::repo_owner, write_atomic};

use super::{
    ConfigError, Settings,
    keys::{self, KEYS},
    service,
    settings::{DEBUG_VARIABLE, Origin, SYSTEM_FOLDER, Search},
    variables,
};

const FILE: &str = "launch.json";

/// The sources of a daemon's settings. All paths are absolute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Launch {
    /// The repo's path. It distinguishes the repo from a copy, whose commands must not change the
    /// original's settings.
    repo: PathBuf,
    /// The file of `--config`.
    named: Option<PathBuf>,
    working_folder: PathBuf,
    home: Option<PathBuf>,
    /// The variables that set a setting.
    pub variables: BTreeMap<String, String>,
    /// The names of unknown `IPFS_KIT_*` variables. Their values may be secrets, and are not
    /// stored.
    pub unknown_variables: Vec<String>,
    flags: Vec<Flag>,
}

/// A command-line flag that overrides a setting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Flag {
    name: String,
    setting: String,
    value: String,
}

impl Launch {
    /// The record of this process.
    pub fn current(repo: &Path, search: &Search, settings: &Settings) -> io::Result<Launch> {
        let names = KEYS.iter().map(|key| key.variable).chain([DEBUG_VARIABLE]);
        let variables = names.filter_map(|name| Some((name.to_owned(), variables::get(name)?)));

        let flags = settings.assignments.iter().filter_map(|assignment| {
            let Origin::Flag(name) = assignment.origin else {
                return None;
            };
            let setting = assignment.key().name;

            // A role's defaults also have a flag as their origin, but must not override the file.
            let is_default = matches!(name, "--role" | "master") && setting != "role";
            (!is_default).then(|| Flag {
                name: name.into(),
                setting: setting.into(),
                value: assignment.value.to_string(),
            })
        });

        let repo = repo.canonicalize()?;
        Ok(Launch {
            named: search.named.as_ref().map(std::path::absolute).transpose()?,
            working_folder: std::env::current_dir().unwrap_or_else(|_| repo.clone()),
            home: search.home.as_ref().map(std::path::absolute).transpose()?,
            variables: variables.collect(),
            unknown_variables: variables::unknown(),
            flags: flags.collect(),
            repo,
        })
    }

    pub fn save(&self) -> io::Result<()> {
        write_atomic(&self.repo.join(FILE), &serde_json::to_vec_pretty(self)?)
    }

    /// The record of `repo`; `None` if no daemon has run at this path.
    pub fn load(repo: &Path) -> Result<Option<Launch>, ConfigError> {
        let path = repo.join(FILE);
        let read = || -> io::Result<Launch> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };

        match read() {
            Ok(launch) if repo.canonicalize().is_ok_and(|repo| repo == launch.repo) => {
                Ok(Some(launch))
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(ConfigError::Setting {
                reason: format!(
                    "failed to read {}, which records where the daemon's settings are: {error}; \
                     pass the settings file with `--config`",
                    path.display()
                ),
            }),
            _ => Ok(Launch::from_service_unit(repo)),
        }
    }

    /// The sources that the systemd unit names, for a service that has not written a record yet.
    fn from_service_unit(repo: &Path) -> Option<Launch> {
        (repo == Path::new(service::REPO) && Path::new(service::FILE).exists()).then(|| Launch {
            repo: repo.into(),
            named: Some(service::FILE.into()),
            variables: [(
                service::VARIABLE_NAME.to_owned(),
                service::VARIABLE_VALUE.to_owned(),
            )]
            .into(),
            ..Launch::default()
        })
    }

    fn recorded_search(&self) -> Search {
        Search {
            named: self.named.clone(),
            here: self.working_folder.clone(),
            repo: Some(self.repo.clone()),
            home: self.home.clone(),
            system: SYSTEM_FOLDER.into(),
        }
    }

    /// The file that the daemon reads, if there is one.
    pub fn file(&self) -> Option<PathBuf> {
        self.named
            .clone()
            .or_else(|| self.recorded_search().first_existing())
    }

    /// Whether the daemon finds `file` in `~/.ipfs_kit`, which is not its repo.
    pub fn inherits(&self, file: &Path) -> bool {
        self.recorded_search().is_inherited(file)
    }

    /// Whether the daemon reads the file at `path`.
    pub fn reads(&self, path: &Path) -> bool {
        let own = self.file().and_then(|file| file.canonicalize().ok());
        own.is_some() && own == path.canonicalize().ok()
    }

    /// Whether `path` is the file in the daemon's working folder, of which it reads some settings.
    pub fn reads_in_part(&self, path: &Path) -> bool {
        let own = self.recorded_search().working_file();
        own.and_then(|file| file.canonicalize().ok())
            .is_some_and(|own| path.canonicalize().is_ok_and(|path| path == own))
    }

    /// The search that finds the daemon's file from this process.
    pub fn search(&self) -> Result<Search, ConfigError> {
        let search = self.recorded_search();
        let Some(file) = self.file().filter(|file| file != Path::new("/dev/null")) else {
            return Ok(search);
        };
        let unusable = |why: &str| ConfigError::Setting {
            reason: format!(
                "the daemon's settings are in {}, {why}; pass a file with `--config`",
                file.display()
            ),
        };

        // A path such as /dev/stdin means another file in each process.
        let is_descriptor = ["/dev/stdin", "/dev/fd", "/proc"]
            .iter()
            .any(|prefix| file.starts_with(prefix));
        let metadata = file
            .metadata()
            .map_err(|error| unusable(&format!("which cannot be read: {error}")))?;
        if is_descriptor || !metadata.is_file() {
            return Err(unusable("which is not a regular file"));
        }

        let user = rustix::process::geteuid().as_raw();
        let Some(owner) = repo_owner(&self.repo).filter(|owner| *owner != user) else {
            return Ok(search);
        };

        // The repo's owner writes the record, and must not be able to point root at any file.
        let is_expected = file.parent() == Some(Path::new(SYSTEM_FOLDER))
            || file
                .canonicalize()
                .is_ok_and(|real| real.starts_with(&self.repo));
        if metadata.uid() != owner && !is_expected {
            return Err(unusable(&format!(
                "which is neither in {SYSTEM_FOLDER} nor a file of the repo's owner"
            )));
        }
        Ok(Search {
            named: Some(file),
            ..search
        })
    }

    /// The settings that the daemon gets when it is started in the same way again, plus this
    /// process's variables.
    pub fn settings(&self, search: &Search) -> Result<Settings, ConfigError> {
        let variable =
            |name: &str| variables::get(name).or_else(|| self.variables.get(name).cloned());
        let mut settings = Settings::load(search, &variable)?;

        for flag in &self.flags {
            // Another release may have written the record.
            let Some(key) = keys::find(&flag.setting) else {
                continue;
            };
            let Ok(value) = key.shape.read(&flag.value) else {
                continue;
            };
            // `Origin` needs a static name. The leak is harmless: only short-lived commands get
            // here.
            settings.flag(key.name, flag.name.clone().leak(), value);
        }

        settings.apply_preset()?;
        Ok(settings)
    }
}
