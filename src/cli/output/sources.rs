//! Selects a command's repo and settings: those given explicitly, else those of the daemon or the
//! system service.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use ipfs_kit_config::{
    ConfigError, Settings,
    launch::Launch,
    repo, service,
    settings::{SYSTEM_FOLDER, Search},
    value::Value,
};

use super::Context;

/// Where a command's settings come from.
#[derive(Clone)]
pub(super) enum Sources {
    /// Only the command's own options and environment.
    Own,
    /// Like `Own`, falling back to the service's repo and the daemon's settings file.
    Discovered,
    /// The daemon's file, variables and flags.
    Daemon(Box<Launch>, Search),
}

impl Context {
    /// The context of a command that sets up a node, and so must not depend on an earlier daemon or
    /// the service.
    pub(crate) fn standalone(&self) -> Context {
        Context {
            sources: Sources::Own,
            ..Context::new(self.common.clone())
        }
    }

    /// The context with the settings that the repo's daemon reads, unless `--config` names another
    /// file.
    pub(crate) fn of_daemon(&self) -> Result<Context, ConfigError> {
        let mut context = Context::new(self.common.clone());
        let own = self.own_search();

        // The service can be configured before its first start.
        if self.may_use_service()
            && Path::new(service::FILE).exists()
            && own.first_existing().is_none()
            && own.working_file().is_none()
        {
            context.common.repo = Some(service::REPO.into());
        }
        let Ok(repo) = context.repo() else {
            return Ok(context);
        };

        if let Some(named) = &own.named {
            if let Some(launch) = Launch::load(&repo)
                .ok()
                .flatten()
                .filter(|launch| launch.reads(named))
            {
                context.sources = Sources::Daemon(Box::new(launch), own);
            }
        } else if let Some(launch) = Launch::load(&repo)? {
            let search = launch.search()?;
            let in_folder = own
                .working_file()
                .filter(|file| !launch.reads_in_part(file));
            let unread = in_folder
                .or(own.first_existing())
                .filter(|file| !launch.reads(file));
            if let Some(unread) = unread {
                self.note(&format!(
                    "note: the daemon does not read {}; pass `--config` to use that file",
                    unread.display()
                ));
            }
            context.sources = Sources::Daemon(Box::new(launch), search);
        }
        Ok(context)
    }

    /// The launch record of the daemon whose settings [`Context::of_daemon`] selected.
    pub(crate) fn launch(&self) -> Option<&Launch> {
        match &self.sources {
            Sources::Daemon(launch, _) => Some(launch),
            Sources::Own | Sources::Discovered => None,
        }
    }

    /// The repo's folder.
    pub(crate) fn repo(&self) -> Result<PathBuf, ConfigError> {
        if service::has_run() && self.may_use_service() {
            Ok(service::REPO.into())
        } else {
            self.own_repo()
        }
    }

    fn own_repo(&self) -> Result<PathBuf, ConfigError> {
        repo::folder(
            self.common.repo.clone(),
            std::env::var_os(repo::REPO_VARIABLE),
            std::env::var_os("HOME"),
        )
    }

    /// Whether `--repo` or its variable names the repo.
    pub(crate) fn has_explicit_repo(&self) -> bool {
        repo::folder(
            self.common.repo.clone(),
            std::env::var_os(repo::REPO_VARIABLE),
            None,
        )
        .is_ok()
    }

    fn may_use_service(&self) -> bool {
        !matches!(self.sources, Sources::Own)
            && !self.has_explicit_repo()
            && service::replaces(self.own_repo().ok().as_deref())
    }

    /// Points to the system service, if there is one and this command defaults to another repo.
    pub(crate) fn note_service(&self) {
        if service::has_run()
            && !self.has_explicit_repo()
            && !self
                .repo()
                .is_ok_and(|repo| repo == Path::new(service::REPO))
        {
            self.note(&format!(
                "note: for this machine's service, use `sudo ipfs-kit --repo {} …`",
                service::REPO
            ));
        }
    }

    /// Where settings files are looked for.
    pub(crate) fn search(&self) -> Search {
        let own = self.own_search();
        match &self.sources {
            Sources::Daemon(_, search) => search.clone(),
            Sources::Discovered if own.named.is_none() => Search {
                named: daemon_file(&own),
                ..own
            },
            Sources::Discovered | Sources::Own => own,
        }
    }

    fn own_search(&self) -> Search {
        Search {
            named: self
                .common
                .config
                .clone()
                .filter(|path| !path.as_os_str().is_empty()),
            here: ".".into(),
            repo: self.repo().ok(),
            home: std::env::var_os("HOME")
                .filter(|home| !home.is_empty())
                .map(PathBuf::from),
            system: SYSTEM_FOLDER.into(),
        }
    }

    /// Reads the settings from the file, the environment and the global options.
    pub(crate) fn load_settings(&self) -> Result<Settings, ConfigError> {
        let mut settings = match self.launch() {
            Some(launch) => launch.settings(&self.search())?,
            None => Settings::load(&self.search(), &|name| std::env::var(name).ok())?,
        };

        if let Some(limit) = self.common.timeout {
            settings.flag("timeouts.api", "--timeout", Value::Time(limit));
        }
        if let Some(role) = self.common.role {
            settings.flag("role", "--role", Value::Text(role.to_string()));
        }
        Ok(settings)
    }
}

/// The daemon's `--config` file, if it is readable.
fn daemon_file(own: &Search) -> Option<PathBuf> {
    let launch = Launch::load(own.repo.as_ref()?).ok()??;
    let file = launch.search().ok()?.named?;
    (file.is_file() && File::open(&file).is_ok()).then_some(file)
}
