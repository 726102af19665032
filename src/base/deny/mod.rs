//! Deny lists in the compact format of IPIP-383: content that the node neither fetches nor serves.
//!
//! Invariants: a check never waits for the disk; the last matching rule of the last list decides; a
//! list that becomes unreadable keeps its rules. Start reading at [`DenyList`], then [`rules`].

mod files;
mod header;
mod list;
mod rules;
#[cfg(test)]
mod tests;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::{Cid, HasKind, Kind, PeerId, Tasks, spawn_blocking};
use rules::{Action, Query};

pub use files::ListFile;
#[cfg(any(fuzzing, test))]
pub(crate) use list::fuzz;

/// How often the folders are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The first component of a content path: a CID, an IPNS key or a DNSLink domain.
#[derive(Clone, Copy, Debug)]
pub enum Root<'a> {
    Cid(&'a Cid),
    Key(&'a PeerId),
    Domain(&'a str),
}

/// The error for denied content. Anyone may see the message, so it does not name the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this content is blocked and cannot be provided: it is on a deny list of this node")]
pub struct Denied {
    status: u16,
}

impl Denied {
    /// The HTTP status: 410, or the rule's hint `gateway_status`.
    pub fn status(&self) -> u16 {
        self.status
    }
}

impl HasKind for Denied {
    fn kind(&self) -> Kind {
        Kind::Denied
    }
}

/// A list or a folder of lists cannot be read.
#[derive(Debug)]
pub struct Unreadable {
    pub file: PathBuf,
    pub reason: String,
}

/// All deny lists of a node. Cheap to clone; the default denies nothing.
#[derive(Clone, Default)]
pub struct DenyList(Arc<Inner>);

#[derive(Default)]
struct Inner {
    folders: Vec<PathBuf>,
    /// Lets checks skip the lock when no list has a rule.
    has_rules: AtomicBool,
    files: RwLock<Vec<ListFile>>,
}

impl DenyList {
    /// Reads the `*.deny` files of `folders`, which need not exist, and follows their changes until
    /// `tasks` stop.
    pub async fn watch(folders: Vec<PathBuf>, tasks: &Tasks) -> Result<DenyList, Unreadable> {
        let lists = DenyList(Arc::new(Inner {
            folders,
            ..Inner::default()
        }));

        lists.reload().await;
        for file in lists.files() {
            if let Some(reason) = file.error {
                return Err(Unreadable {
                    file: file.path,
                    reason,
                });
            }
        }

        let watched = lists.clone();
        tasks.spawn("deny lists", async move {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                watched.reload().await;
            }
        });
        Ok(lists)
    }

    /// Reads the files that have changed.
    pub(crate) async fn reload(&self) {
        let inner = self.0.clone();
        let known = self.files();
        let reloading = spawn_blocking(move || {
            let files = files::scan(&inner.folders, &known);
            let has_rules = files.iter().any(|file| file.rules() > 0);
            *inner.files.write() = files;
            inner.has_rules.store(has_rules, Ordering::Release);
        });

        // The task fails only while the runtime shuts down.
        let _ = reloading.await;
    }

    fn read(&self) -> RwLockReadGuard<'_, Vec<ListFile>> {
        self.0.files.read()
    }

    /// The lists. Later ones override earlier ones.
    pub fn files(&self) -> Vec<ListFile> {
        self.read().clone()
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        !self.0.has_rules.load(Ordering::Acquire)
    }

    /// Checks a single block.
    pub fn check_block(&self, cid: &Cid) -> Result<(), Denied> {
        self.check(Root::Cid(cid), &[])
    }

    /// Checks a path before it is resolved. Without a rule for the path itself, that of its root
    /// applies.
    pub fn check(&self, root: Root<'_>, segments: &[String]) -> Result<(), Denied> {
        if self.is_empty() || matches!(root, Root::Cid(cid) if rules::is_exempt(cid)) {
            return Ok(());
        }

        let path = rules::clean_path(segments.iter().flat_map(|segment| segment.split('/')));
        let root_action = || {
            if path.is_empty() {
                None
            } else {
                self.action(root, "")
            }
        };
        match self.action(root, &path).or_else(root_action) {
            Some(Action::Deny { status }) => Err(Denied { status }),
            Some(Action::Allow) | None => Ok(()),
        }
    }

    /// The action of the last matching rule in the last list that has one.
    fn action(&self, root: Root<'_>, path: &str) -> Option<Action> {
        let query = Query::new(root, path);
        self.read().iter().rev().find_map(|file| {
            let rule = file.list.rules.last_match(&query)?;
            debug!(
                file = %file.path.display(),
                line = rule.line,
                ?root,
                path,
                "a deny list rule matched"
            );
            Some(rule.action)
        })
    }
}
