//! The handlers of the daemon's settings, which are read again when their file changes.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use super::{
    ProcessHandler, ProcessLimits,
    process::{Cache, Stamp},
};
use crate::{
    base::{PeerId, id_text, platform, spawn_blocking},
    cluster::model::{
        bundle::RUNS_BUNDLES,
        handlers::{self, ANY_AUTHOR, EACH, SENT_KIND},
        needs::FEATURE,
    },
    config::{Config, ConfigError, HandlerTable, Settings, settings::Search},
};

/// What an operator should know about a handler.
pub(crate) struct HandlerNote {
    pub found: String,
    /// The remedy, if something is wrong.
    pub advice: Option<String>,
}

#[derive(Default)]
struct Loaded {
    handlers: BTreeMap<String, ProcessHandler>,
    /// The handler of sent programs, if no author is allowed. It is not announced, and runs only
    /// for the repo's owner.
    withheld: Option<ProcessHandler>,
    /// The value of `tasks.program_authors`.
    authors: Vec<String>,
    /// Why the file's last change is not in force.
    error: Option<String>,
}

/// The handlers of the settings.
pub(crate) struct Programs {
    search: Search,
    repo: PathBuf,
    /// Those of the files that may have the settings; locked during a reload.
    stamps: Mutex<Vec<Option<Stamp>>>,
    loaded: Mutex<Loaded>,
    pub(super) cache: Arc<Cache>,
}

impl Programs {
    /// The handlers of `settings`, which `search` has found. It blocks while it hashes their
    /// programs.
    pub fn new(
        settings: &Settings,
        search: Search,
        repo: PathBuf,
    ) -> Result<Arc<Self>, ConfigError> {
        // A file that appears in the working or home folder may come from a download, or from a
        // task.
        let search = Search {
            named: settings.file.clone(),
            here: repo.clone(),
            home: None,
            ..search
        };
        let programs = Programs {
            search,
            repo,
            stamps: Mutex::default(),
            loaded: Mutex::default(),
            cache: Arc::default(),
        };
        programs.adopt(settings)?;
        Ok(Arc::new(programs))
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        self.loaded.lock()
    }

    fn adopt(&self, settings: &Settings) -> Result<(), ConfigError> {
        let shared = settings.task_programs(&Config::new(&self.repo))?;
        let mut tables = settings.handler_tables()?;
        let authors = settings.program_authors();
        let command = vec![super::process::SENT_PROGRAM.into()];
        tables.insert(SENT_KIND.into(), settings.sent_program_table(command));
        let file = settings.file.clone().filter(|file| file.is_file());
        let private: Vec<PathBuf> = file.into_iter().chain([self.repo.clone()]).collect();
        let mut handlers = BTreeMap::new();
        for (kind, table) in tables {
            let limits = ProcessLimits {
                time: table.time.unwrap_or(shared.time),
                memory: table.memory.unwrap_or(shared.memory),
                processes: table.processes.unwrap_or(shared.processes),
                disk: table.disk.unwrap_or(shared.disk),
            };
            let new = ProcessHandler::from_table(table, limits, private.clone());
            let handler = self
                .get(&kind)
                .filter(|old| old.has_settings_of(&new))
                .unwrap_or(new);
            // `notes` reports the error.
            let _ = handler.refresh_version();
            if kind == SENT_KIND && !authors.is_empty() {
                handler.refresh_python();
            }
            handlers.insert(kind, handler);
        }
        self.cache.set_limit(settings.task_cache());
        let withheld = if authors.is_empty() {
            handlers.remove(SENT_KIND)
        } else {
            None
        };
        *self.loaded() = Loaded {
            handlers,
            withheld,
            authors,
            error: None,
        };
        Ok(())
    }

    fn current_stamps(&self) -> Vec<Option<Stamp>> {
        let stamp = |path: &PathBuf| {
            path.metadata()
                .ok()
                .filter(|found| found.is_file())
                .as_ref()
                .map(Stamp::of)
        };
        self.search.candidates().iter().map(stamp).collect()
    }

    /// Reads the settings again if their file has changed; returns whether new ones are in force.
    /// It blocks.
    fn reload_now(&self) -> bool {
        let mut stamps = self.stamps.lock();
        let current = self.current_stamps();
        // Editors remove a file before they write it, and a pipe cannot be read twice.
        if *stamps == current || current.iter().all(Option::is_none) {
            return false;
        }
        *stamps = current;
        let settings = Settings::load(&self.search, &|name| std::env::var(name).ok());
        let Err(error) = settings.and_then(|settings| self.adopt(&settings)) else {
            return true;
        };
        tracing::warn!("the task handlers stay as they were: {error}");
        self.loaded().error = Some(error.to_string());
        false
    }

    /// As [`Programs::reload_now`], on another thread.
    pub(super) async fn reload(self: &Arc<Self>) -> bool {
        let programs = self.clone();
        spawn_blocking(move || programs.reload_now())
            .await
            .unwrap_or(false)
    }

    pub(super) fn get(&self, kind: &str) -> Option<ProcessHandler> {
        self.loaded().handlers.get(kind).cloned()
    }

    pub(super) fn withheld(&self, kind: &str) -> Option<ProcessHandler> {
        self.loaded().withheld.clone().filter(|_| kind == SENT_KIND)
    }

    pub(super) fn end_idle_supervisors(&self) {
        let loaded = self.loaded();
        loaded
            .handlers
            .values()
            .chain(&loaded.withheld)
            .for_each(ProcessHandler::end_idle_supervisors);
    }

    pub(super) fn kinds(&self) -> Vec<String> {
        self.loaded().handlers.keys().cloned().collect()
    }

    /// The entries among the kinds of the member `own` that announce authors, slots and what
    /// bundles need.
    pub(super) fn features(&self, own: PeerId) -> Vec<String> {
        let loaded = self.loaded();
        let authors = loaded
            .authors
            .iter()
            .filter_map(|author| match author.as_str() {
                "any" => Some(ANY_AUTHOR.into()),
                "self" => Some(handlers::author_feature(own)),
                peer => id_text::decode(peer).ok().map(handlers::author_feature),
            });
        let slots = loaded
            .handlers
            .iter()
            .filter_map(|(kind, one)| Some(handlers::slots_entry(kind, one.table().slots?)));
        let python = loaded
            .handlers
            .get(SENT_KIND)
            .and_then(ProcessHandler::python);
        let features = authors
            .chain([EACH.into(), RUNS_BUNDLES.into()])
            .chain(python.into_iter().flat_map(|python| python.features()));
        features
            .map(|name: String| format!("{FEATURE}{name}"))
            .chain(slots)
            .collect()
    }

    /// Examines the handlers, of which `parallel` run at once in `memory` bytes. It blocks.
    pub(super) fn notes(&self, parallel: u32, memory: u64) -> Vec<HandlerNote> {
        let note = |found: String, advice: Option<&str>| HandlerNote {
            found,
            advice: advice.map(Into::into),
        };
        let mut notes = Vec::new();
        let handlers = self.loaded().handlers.clone();
        if let Some(error) = &self.loaded().error {
            notes.push(note(
                format!("The changed handlers are not in force: {error}."),
                Some("Correct the file."),
            ));
        }
        let mut limits = Vec::new();
        for (kind, handler) in &handlers {
            limits.extend(std::iter::repeat_n(
                handler.memory(),
                handler.table().slots.unwrap_or(parallel) as usize,
            ));
            let setting = if kind == SENT_KIND {
                "program_authors"
            } else {
                "handlers"
            };
            let see = format!("See the setting tasks.{setting}.");
            notes.push(if let Err(why) = handler.check() {
                note(format!("All tasks of kind '{kind}' fail on this node: {why}."), Some(&see))
            } else if let Err(why) = handler.refresh_version() {
                note(format!("The handler '{kind}' has no version, so its results are not reused: {why}."), Some(&see))
            } else if handler.table().sandbox {
                sandbox_note(kind, handler.table())
            } else if kind == SENT_KIND {
                let found = "Sent programs run without a sandbox, as tasks.program_sandbox is false: \
                             their authors can read this node's keys and call its API.";
                note(found.into(), None)
            } else {
                let rights =
                    "it can read this node's keys and call its API. Handlers in table form have one by default";
                note(format!("The handler '{kind}' runs without a sandbox: {rights}."), None)
            });
        }
        limits.sort_unstable();
        let most: u64 = limits.iter().rev().take(parallel as usize).sum();
        if memory > 0 && most > memory {
            let found = format!(
                "Tasks may use {} MiB of memory together, but this node has {}.",
                most >> 20,
                memory >> 20
            );
            notes.push(note(found, Some("Lower tasks.memory or tasks.parallel.")));
        }
        notes
    }
}

/// Says what a handler lacks in its sandbox. It blocks.
fn sandbox_note(kind: &str, table: &HandlerTable) -> HandlerNote {
    let runs = format!("The handler '{kind}' runs in the sandbox");
    if let Some(missing) = table
        .read
        .iter()
        .chain(&table.write)
        .find(|path| !path.exists())
    {
        let found = format!(
            "{runs}, but the daemon does not find its granted path {}.",
            missing.display()
        );
        return HandlerNote {
            found,
            advice: Some("Correct the path, or show it to the service or container.".into()),
        };
    }

    if let Err(why) = platform::check_broker() {
        let found = format!(
            "{runs}, but has no /dev/shm or Unix sockets and, before Linux 6.12, sends no signals: {why}."
        );
        return HandlerNote {
            found,
            advice: Some("Run the daemon where nothing else intercepts its system calls.".into()),
        };
    }
    HandlerNote {
        found: format!("{runs}."),
        advice: None,
    }
}
