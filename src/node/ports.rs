//! Chooses the ports that the settings leave open, so that several nodes can run on one machine.
//!
//! A node that finds a default port taken uses a spare one. Its repo records the port of its first
//! start, and of the start at which it joins a cluster. Later starts try the recorded port first,
//! so nodes keep their addresses in whichever order they start, and a passing conflict moves no
//! node for good.

use std::{collections::BTreeMap, fs, io, net::SocketAddr, path::PathBuf};

use tokio::net::TcpListener;

use ipfs_kit_config::Config;
use ipfs_kit_member::Cluster;
use ipfs_kit_store::{Repo, write_atomic};

const FILE: &str = "ports.json";
/// Spare ports lie above those that Linux gives to outgoing connections.
const FIRST_SPARE_PORT: u16 = 61_000;
const SPARE_PORTS: u16 = 4_500;
/// How many spare ports are tried before the kernel chooses one.
const SPARE_ATTEMPTS: u16 = 8;

/// The choice of one listener's port.
pub struct PortChoice {
    /// The setting that would fix the address.
    setting: &'static str,
    default: u16,
    file: PathBuf,
    /// The ports of all listeners, by their settings.
    recorded: BTreeMap<String, u16>,
    /// Differs between repos, so that a new node is unlikely to take the port of a stopped one.
    first_spare: u16,
    is_joining: bool,
}

impl PortChoice {
    pub fn new(setting: &'static str, default: u16, repo: &Repo, config: &Config) -> Self {
        let file = repo.dir().join(FILE);
        // A damaged record is replaced like a missing one.
        let text = fs::read(&file).unwrap_or_default();
        let [high, low, ..] = repo.storage_id();
        let is_member = matches!(Cluster::role_on_disk(repo.dir()), Ok(Some(_)));

        PortChoice {
            setting,
            default,
            file,
            recorded: serde_json::from_slice(&text).unwrap_or_default(),
            first_spare: FIRST_SPARE_PORT + u16::from_be_bytes([high, low]) % SPARE_PORTS,
            is_joining: config.join.is_some() && !is_member,
        }
    }

    fn preferred(&self) -> u16 {
        *self.recorded.get(self.setting).unwrap_or(&self.default)
    }

    /// Calls `listen` with one port after another while its error `is_taken`. Also returns a notice
    /// for the operator, unless the port is the default.
    pub async fn listen<T, E, F: Future<Output = Result<T, E>>>(
        self,
        listen: impl Fn(u16) -> F,
        is_taken: fn(&E) -> bool,
    ) -> Result<(T, Option<String>), E> {
        let mut spare = self.first_spare..self.first_spare + SPARE_ATTEMPTS;
        let mut port = self.preferred();
        let listener = loop {
            match listen(port).await {
                Err(error) if port != 0 && is_taken(&error) => port = spare.next().unwrap_or(0),
                result => break result?,
            }
        };

        let notice = self.notice(port);
        self.record(port);
        Ok((listener, notice))
    }

    /// As [`PortChoice::listen`], for a TCP listener on the host of `address`.
    pub async fn bind(self, address: SocketAddr) -> io::Result<(TcpListener, Option<String>)> {
        self.listen(
            |port| TcpListener::bind(SocketAddr::new(address.ip(), port)),
            |error| error.kind() == io::ErrorKind::AddrInUse,
        )
        .await
    }

    fn notice(&self, port: u16) -> Option<String> {
        let setting = self.setting;
        let default = self.default;
        let preferred = self.preferred();
        let chosen = match port {
            0 => "a free port".to_owned(),
            _ => format!("port {port}"),
        };

        if port != preferred {
            Some(format!(
                "port {preferred} is taken, so `{setting}` defaults to {chosen}"
            ))
        } else if port != default {
            Some(format!(
                "`{setting}` defaults to {chosen}, because {default} was taken at an earlier \
                 start; to try it again, delete {}",
                self.file.display()
            ))
        } else {
            None
        }
    }

    /// A failure is only a warning, because a node must be able to start on a full disk.
    fn record(mut self, port: u16) {
        let is_settled = self.recorded.contains_key(self.setting) && !self.is_joining;
        if is_settled || port == 0 {
            return;
        }

        self.recorded.insert(self.setting.into(), port);
        let text = serde_json::json!(self.recorded).to_string();
        if let Err(error) = write_atomic(&self.file, text.as_bytes()) {
            warn!(%error, "failed to write {FILE}; the next start may use other ports");
        }
    }
}
