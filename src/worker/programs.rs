//! The task handlers configured in the daemon's settings, which are reloaded when the file changes.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{PeerId, id_text, platform, spawn_blocking};
use ipfs_kit_cluster::model::{
    bundle::RUNS_BUNDLES,
    handlers::{self, ANY_AUTHOR, EACH, EACH_PIPED, EACH_SEPARATE, SENT_KIND},
    needs::FEATURE,
};
use ipfs_kit_config::{Config, ConfigError, HandlerTable, Settings, settings::Search};

use super::{
    ProcessHandler, ProcessLimits,
    process::{Cache, Stamp},
};

/// A diagnostic about a handler, for the operator.
pub struct HandlerNote {
    /// The finding, as a sentence.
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
    /// Why the last reload failed.
    error: Option<String>,
}

/// The handlers configured in the settings.
pub struct Programs {
    search: Search,
    repo: PathBuf,
    /// The stamps of the candidate settings files. Locked during a reload.
    stamps: Mutex<Vec<Option<Stamp>>>,
    loaded: Mutex<Loaded>,
    pub(super) cache: Arc<Cache>,
}

impl Programs {
    /// Loads the handlers of `settings`, and reloads them later through `search`. Blocks while it
    /// hashes their programs.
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
        programs.apply(settings)?;
        Ok(Arc::new(programs))
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        self.loaded.lock()
    }

    /// Replaces the handlers by those of `settings`. An unchanged handler keeps its state.
    fn apply(&self, settings: &Settings) -> Result<(), ConfigError> {
        let defaults = settings.task_programs(&Config::new(&self.repo))?;
        let mut tables = settings.handler_tables()?;
        let authors = settings.program_authors();
        let command = vec![super::process::SENT_PROGRAM.into()];
        tables.insert(SENT_KIND.into(), settings.sent_program_table(command));

        let file = settings.file.clone().filter(|file| file.is_file());
        let private: Vec<PathBuf> = file.into_iter().chain([self.repo.clone()]).collect();

        let mut handlers = BTreeMap::new();
        for (kind, table) in tables {
            let limits = ProcessLimits {
                time: table.time.unwrap_or(defaults.time),
                memory: table.memory.unwrap_or(defaults.memory),
                processes: table.processes.unwrap_or(defaults.processes),
                disk: table.disk.unwrap_or(defaults.disk),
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
            let metadata = path.metadata().ok()?;
            metadata.is_file().then(|| Stamp::of(&metadata))
        };
        self.search.candidates().iter().map(stamp).collect()
    }

    /// Reloads the settings if their file has changed, and returns whether new ones were applied.
    /// Blocking.
    fn reload_now(&self) -> bool {
        let mut stamps = self.stamps.lock();
        let current = self.current_stamps();
        // Editors remove a file before they write it, and a pipe cannot be read twice.
        if *stamps == current || current.iter().all(Option::is_none) {
            return false;
        }
        *stamps = current;

        let settings = Settings::load(&self.search, &|name| std::env::var(name).ok());
        let Err(error) = settings.and_then(|settings| {
            settings.check()?;
            self.apply(&settings)
        }) else {
            return true;
        };

        warn!("failed to reload the task handlers; keeping the previous ones: {error}");
        self.loaded().error = Some(error.to_string());
        false
    }

    /// Runs [`Programs::reload_now`] on the blocking pool.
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

    /// The entries that this member announces beside its kinds: allowed authors, slots, and support
    /// for `--each` and bundles.
    pub(super) fn features(&self, peer_id: PeerId) -> Vec<String> {
        let loaded = self.loaded();
        let authors = loaded
            .authors
            .iter()
            .filter_map(|author| match author.as_str() {
                "any" => Some(ANY_AUTHOR.into()),
                "self" => Some(handlers::author_feature(peer_id)),
                peer => id_text::decode(peer).ok().map(handlers::author_feature),
            });
        let slots = loaded.handlers.iter().filter_map(|(kind, handler)| {
            Some(handlers::slots_entry(kind, handler.table().slots?))
        });
        let python = loaded
            .handlers
            .get(SENT_KIND)
            .and_then(ProcessHandler::python);

        let features = authors
            .chain([EACH, EACH_SEPARATE, EACH_PIPED, RUNS_BUNDLES].map(String::from))
            .chain(python.into_iter().flat_map(|python| python.features()));
        features
            .map(|name: String| format!("{FEATURE}{name}"))
            .chain(slots)
            .collect()
    }

    /// Checks each handler, and whether `parallel` concurrent attempts fit into `memory` bytes.
    /// Blocking.
    pub(super) fn notes(&self, parallel: u32, memory: u64) -> Vec<HandlerNote> {
        let mut notes = Vec::new();
        let handlers = self.loaded().handlers.clone();
        if let Some(error) = &self.loaded().error {
            notes.push(note(
                format!("Failed to reload the handlers: {error}."),
                Some("Correct the file."),
            ));
        }

        let mut limits = Vec::new();
        for (kind, handler) in &handlers {
            limits.extend(std::iter::repeat_n(
                handler.memory(),
                handler.table().slots.unwrap_or(parallel) as usize,
            ));
            notes.push(handler_note(kind, handler));
        }

        limits.sort_unstable();
        let worst_case: u64 = limits.iter().rev().take(parallel as usize).sum();
        if memory > 0 && worst_case > memory {
            let found = format!(
                "Tasks may use {} MiB of memory together, but this node has {} MiB.",
                worst_case >> 20,
                memory >> 20
            );
            notes.push(note(
                found,
                Some("Lower `tasks.memory` or `tasks.parallel`."),
            ));
        }
        notes
    }
}

fn note(found: String, advice: Option<&str>) -> HandlerNote {
    HandlerNote {
        found,
        advice: advice.map(Into::into),
    }
}

/// Reports a handler's most serious problem, or else how it is confined. Blocking.
fn handler_note(kind: &str, handler: &ProcessHandler) -> HandlerNote {
    let advice = if kind == SENT_KIND {
        "See the setting `tasks.program_authors`."
    } else {
        "See the setting `tasks.handlers`."
    };

    if let Err(error) = handler.check() {
        let found = format!("All tasks of kind `{kind}` fail on this node: {error}.");
        return note(found, Some(advice));
    }
    if let Err(error) = handler.refresh_version() {
        let found =
            format!("The handler `{kind}` has no version, so its results are not reused: {error}.");
        return note(found, Some(advice));
    }
    if handler.table().sandbox {
        return sandbox_note(kind, handler.table());
    }

    let found = if kind == SENT_KIND {
        String::from(
            "Sent programs run without a sandbox, because `tasks.program_sandbox` is false: their \
             authors can read this node's keys and call its API.",
        )
    } else {
        format!(
            "The handler `{kind}` runs without a sandbox, because it has `sandbox: false`: it can \
             read this node's keys and call its API."
        )
    };
    note(found, None)
}

/// Reports any restrictions of a sandboxed handler. Blocking.
fn sandbox_note(kind: &str, table: &HandlerTable) -> HandlerNote {
    let runs = format!("The handler `{kind}` runs in the sandbox");
    if let Some(missing) = table
        .read
        .iter()
        .chain(&table.write)
        .find(|path| !path.exists())
    {
        let found = format!(
            "{runs}, but the daemon cannot find the granted path {}.",
            missing.display()
        );
        return note(
            found,
            Some("Correct the path, or mount it into the service or container."),
        );
    }

    if let Err(reason) = platform::check_broker() {
        let found = format!(
            "{runs}, but has no /dev/shm or Unix sockets and, before Linux 6.12, cannot send \
             signals: {reason}."
        );
        return note(
            found,
            Some("Run the daemon where nothing else intercepts its system calls."),
        );
    }

    note(format!("{runs}."), None)
}
