//! Decides which callers on this machine need no token.

use std::{
    collections::HashMap,
    net::{IpAddr, TcpListener, TcpStream},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::HeaderMap;
use tokio::{process::Command, sync::Mutex};

use ipfs_kit_base::{platform::SocketOwners, time};

use super::Remote;

/// How long the groups of an account are cached.
const GROUPS_TTL: Duration = Duration::from_secs(5);
/// The time limit of a lookup, which may ask a directory server.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(5);
/// The permission bits with which a group can create files in a folder.
const GROUP_WRITES: u32 = 0o030;

/// The groups of accounts, each with the time of its lookup.
type GroupCache = HashMap<u32, (Instant, Vec<u32>)>;

/// The accounts that could change a repo's settings anyway: this process's user, root, and the
/// repo's group if it may write there. Clones share their cache.
#[derive(Clone, Debug)]
pub struct LocalCallers {
    repo: PathBuf,
    /// False where tokens are required. Only callers on a Unix socket are then trusted.
    trusts_tcp: bool,
    groups: Arc<Mutex<GroupCache>>,
}

impl LocalCallers {
    pub fn new(repo: &Path, trusts_tcp: bool) -> Self {
        LocalCallers {
            repo: repo.into(),
            trusts_tcp,
            groups: Arc::default(),
        }
    }

    /// Whether this system tells who has connected to the loopback address `ip`.
    pub fn are_identified_at(ip: IpAddr) -> bool {
        let own_account = || {
            let listener = TcpListener::bind((ip, 0)).ok()?;
            let server = listener.local_addr().ok()?;
            let stream = TcpStream::connect(server).ok()?;
            let client = stream.local_addr().ok()?;
            SocketOwners::open().ok()?.find(client, server)
        };
        own_account() == Some(rustix::process::geteuid().as_raw())
    }

    /// Whether a trusted account has sent this request, and not as a proxy. The caller must still
    /// refuse what a foreign web page has made that account's browser send.
    pub async fn trusts(&self, remote: Remote, headers: &HeaderMap) -> bool {
        let uid = match remote {
            Remote::Tcp { uid, .. } => uid.filter(|_| self.trusts_tcp),
            Remote::Unix { uid } => uid,
        };
        let Some(uid) = uid.filter(|_| !is_forwarded(headers)) else {
            return false;
        };

        uid == 0
            || uid == rustix::process::geteuid().as_raw()
            || Box::pin(self.is_in_repo_group(uid)).await
    }

    async fn is_in_repo_group(&self, uid: u32) -> bool {
        // Every folder has a group, often one that all users are in, so its rights decide.
        let folder = tokio::fs::metadata(&self.repo).await.ok();
        let Some(folder) = folder.filter(|found| found.mode() & GROUP_WRITES == GROUP_WRITES)
        else {
            return false;
        };

        let mut cache = self.groups.lock().await;
        cache.retain(|_, (read_at, _)| time::now() - *read_at < GROUPS_TTL);
        if let Some((_, groups)) = cache.get(&uid) {
            return groups.contains(&folder.gid());
        }

        let groups = groups_of(uid).await;
        let is_member = groups.contains(&folder.gid());
        cache.insert(uid, (time::now(), groups));
        is_member
    }
}

/// The groups of an account; none if they cannot be found. Unlike `/etc/group`, `id` knows the
/// accounts of a directory server too.
async fn groups_of(uid: u32) -> Vec<u32> {
    let mut id = Command::new("/usr/bin/id");
    id.args(["-G", &uid.to_string()]).kill_on_drop(true);

    let Ok(Ok(output)) = tokio::time::timeout(GROUPS_TIMEOUT, id.output()).await else {
        return Vec::new();
    };
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .filter_map(|group| group.parse().ok())
        .collect()
}

/// Whether a proxy has marked the request as someone else's.
fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.keys().map(|name| name.as_str()).any(|name| {
        matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-")
    })
}
