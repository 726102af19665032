//! The file with a repo's remote pinning services and their keys, which only its owner can read.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use url::Url;

use ipfs_kit_base::{HasKind, Kind, spawn_blocking};
use ipfs_kit_store::files;
use ipfs_kit_web::{Client, ClientOptions};

use super::Remote;
use crate::pinning::PinningError;

const FILE: &str = "pinning-services.json";
const MAX_SERVICES: usize = 100;
const MAX_NAME_BYTES: usize = 64;
const MAX_KEY_BYTES: usize = 8 * 1024;

#[derive(Serialize, Deserialize)]
struct Service {
    endpoint: String,
    key: String,
}

type ByName = BTreeMap<String, Service>;

/// The services of a repo.
pub struct Services(PathBuf);

impl Services {
    pub fn of(repo: &Path) -> Services {
        Services(repo.join(FILE))
    }

    /// All services, sorted by name.
    pub fn all(&self) -> Result<Vec<Remote>, PinningError> {
        let http = Client::new(ClientOptions {
            uses_https_proxy: true,
            ..ClientOptions::default()
        })?;
        let remote = |(name, Service { endpoint, key })| Remote {
            name,
            endpoint,
            key,
            http: http.clone(),
        };
        Ok(self.read()?.into_iter().map(remote).collect())
    }

    pub fn get(&self, name: &str) -> Result<Remote, PinningError> {
        let advice = "service not known; list the services with `ipfs-kit pin remote service ls`";
        self.all()?
            .into_iter()
            .find(|remote| remote.name == name)
            .ok_or(PinningError::new(Kind::NotFound, advice))
    }

    pub async fn add(self, name: &str, endpoint: &str, key: &str) -> Result<(), PinningError> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
            return Err(invalid(format!(
                "invalid service name: expected 1 to {MAX_NAME_BYTES} bytes without control characters"
            )));
        }
        if !(1..=MAX_KEY_BYTES).contains(&key.len())
            || !key.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(invalid(format!(
                "invalid service key: expected 1 to {MAX_KEY_BYTES} ASCII characters without spaces"
            )));
        }

        let name = name.to_owned();
        let service = Service {
            endpoint: normalized(endpoint)?,
            key: key.into(),
        };
        self.edit(move |services| match services.insert(name, service) {
            Some(_) => Err(PinningError::new(
                Kind::Conflict,
                "service already present; remove it first",
            )),
            None if services.len() > MAX_SERVICES => Err(invalid(format!(
                "too many services: a repo can have at most {MAX_SERVICES}"
            ))),
            None => Ok(()),
        })
        .await
    }

    /// Removes a service. As in Kubo, an unknown name is not an error.
    pub async fn remove(self, name: String) -> Result<(), PinningError> {
        self.edit(move |services| {
            services.remove(&name);
            Ok(())
        })
        .await
    }

    async fn edit(
        self,
        change: impl FnOnce(&mut ByName) -> Result<(), PinningError> + Send + 'static,
    ) -> Result<(), PinningError> {
        // The repo's lock excludes other processes.
        static WRITING: Mutex<()> = Mutex::new(());

        let editing = spawn_blocking(move || {
            let _writing = WRITING.lock();
            let mut services = self.read()?;
            change(&mut services)?;
            let bytes = serde_json::to_vec_pretty(&services).expect("plain data becomes JSON");
            files::write_atomic(&self.0, &bytes).map_err(|error| self.failed(&error))
        });
        editing.await?
    }

    fn read(&self) -> Result<ByName, PinningError> {
        // The parser's message may quote a key.
        let damaged = |error: serde_json::Error| {
            let path = self.0.display();
            let line = error.line();
            PinningError::new(
                Kind::Corrupt,
                format!("{path} is damaged in line {line}; delete it and add the services again"),
            )
        };

        match std::fs::read(&self.0) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(damaged),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ByName::new()),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn failed(&self, error: &io::Error) -> PinningError {
        PinningError::new(
            HasKind::kind(error),
            format!("failed to access {}: {error}", self.0.display()),
        )
    }
}

fn invalid(message: impl Into<String>) -> PinningError {
    PinningError::new(Kind::Invalid, message)
}

/// Validates an endpoint, and removes trailing slashes. The errors do not quote it: it may be the
/// key, given in the wrong position.
fn normalized(endpoint: &str) -> Result<String, PinningError> {
    let url = Url::parse(endpoint)
        .ok()
        .filter(|url| ["http", "https"].contains(&url.scheme()));
    let url = url.ok_or_else(|| invalid("service endpoint must be a valid HTTP URL"))?;

    if url.query().or(url.fragment()).or(url.password()).is_some() || !url.username().is_empty() {
        return Err(invalid(
            "service endpoint must not have a query, a fragment or credentials",
        ));
    }
    if url.path().trim_end_matches('/').ends_with("/pins") {
        return Err(invalid(
            "service endpoint must be given without /pins at its end",
        ));
    }

    Ok(url.as_str().trim_end_matches('/').to_owned())
}
