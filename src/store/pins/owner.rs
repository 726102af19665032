//! Sans-IO: the holds of a node, their owners, and the text by which an owner is stored.

use std::fmt;

use ipfs_kit_base::Cid;

use super::{Pin, PinKind, published::CLUSTER_PIN_NAME};

/// The reasons for which a node keeps content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OwnerKind {
    /// A user's pin, by its name if it has one.
    Pin,
    /// A standalone node's requests of the Pinning Service API, by their CID.
    Request,
    /// A version of a dataset or model: on a standalone node, or on the member that pushed it until
    /// the cluster has its copies.
    Version,
    /// The input of a task that this node has submitted, until the task ends.
    TaskInput,
    /// The output of an attempt that the cluster has not accepted yet, by task and fence.
    Attempt,
    /// The accepted output of a task, by task and fence.
    TaskResult,
    /// The output of a task that ran without a cluster, until its job has taken it.
    LocalResult,
    /// This member's copy of a cluster pin, by the pin's id.
    ClusterCopy,
    /// Content that this member has given to the cluster, until the pin has its copies.
    Upload,
    /// The recovered part of an incomplete pin, until its root is pinned or unpinned.
    Recovery,
    /// The files tree.
    Files,
    /// A running operation. Its hold is a guard in memory.
    Operation,
    /// An owner that a user of the library has chosen.
    Library,
}

impl OwnerKind {
    /// The kinds that have a [`prefix`](OwnerKind::prefix).
    const PREFIXED: &[OwnerKind] = &[
        OwnerKind::Request,
        OwnerKind::Version,
        OwnerKind::TaskInput,
        OwnerKind::Attempt,
        OwnerKind::TaskResult,
        OwnerKind::LocalResult,
        OwnerKind::ClusterCopy,
        OwnerKind::Upload,
        OwnerKind::Recovery,
    ];

    /// The start of the stored keys of this kind.
    pub const fn prefix(self) -> &'static str {
        match self {
            OwnerKind::Request => "pinning:",
            // Users of the library may have stored plainer prefixes, such as `version:`.
            OwnerKind::Version => "registry-version:",
            OwnerKind::TaskInput => "task-input:",
            OwnerKind::Attempt => "task:",
            OwnerKind::TaskResult => "cluster:",
            OwnerKind::LocalResult => "here:",
            OwnerKind::ClusterCopy => "pin:",
            OwnerKind::Upload => "cluster-upload:",
            OwnerKind::Recovery => "tier-recovery:",
            OwnerKind::Pin | OwnerKind::Files | OwnerKind::Operation | OwnerKind::Library => "",
        }
    }

    /// The kind's name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            OwnerKind::Pin => "pin",
            OwnerKind::Request => "pinning_request",
            OwnerKind::Version => "version",
            OwnerKind::TaskInput => "task_input",
            OwnerKind::Attempt => "task_attempt",
            OwnerKind::TaskResult => "task_result",
            OwnerKind::LocalResult => "local_task_result",
            OwnerKind::ClusterCopy => "cluster_copy",
            OwnerKind::Upload => "upload",
            OwnerKind::Recovery => "incomplete_recovery",
            OwnerKind::Files => "files_tree",
            OwnerKind::Operation => "running_operation",
            OwnerKind::Library => "library_owner",
        }
    }

    /// Whether all blocks are stored before such a hold is made, so that a missing one is a loss.
    pub fn is_complete(self) -> bool {
        !matches!(
            self,
            OwnerKind::TaskInput
                | OwnerKind::Upload
                | OwnerKind::Recovery
                | OwnerKind::Files
                | OwnerKind::Operation
        )
    }

    /// Whether the node has promised to keep the whole DAG. Exports, tiers and `pin verify` cover
    /// these holds.
    pub fn is_promise(self) -> bool {
        self.is_complete() && !self.is_transient()
    }

    /// Whether an export preserves the owner. An import turns the other promised holds into pins.
    pub fn is_exported(self) -> bool {
        matches!(
            self,
            OwnerKind::Request | OwnerKind::Version | OwnerKind::Library
        )
    }

    /// Whether such a hold ends with the work that made it.
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            OwnerKind::TaskInput
                | OwnerKind::Attempt
                | OwnerKind::LocalResult
                | OwnerKind::Operation
        )
    }
}

/// The owner of a hold.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner {
    pub kind: OwnerKind,
    /// Tells the owners of one kind apart; it may be empty.
    pub name: String,
}

impl Owner {
    pub fn new(kind: OwnerKind, name: impl ToString) -> Owner {
        Owner {
            kind,
            name: name.to_string(),
        }
    }

    /// The one owner of [`OwnerKind::Recovery`].
    pub fn recovery() -> Owner {
        Owner::new(OwnerKind::Recovery, "")
    }

    /// The owner's text in the table of holds, which the public calls take too.
    pub fn key(&self) -> String {
        format!("{}{}", self.kind.prefix(), self.name)
    }

    /// The reverse of [`Owner::key`].
    pub fn from_key(key: &str) -> Owner {
        OwnerKind::PREFIXED
            .iter()
            .copied()
            .find_map(|kind| Some(Owner::new(kind, key.strip_prefix(kind.prefix())?)))
            .unwrap_or_else(|| Owner::new(OwnerKind::Library, key))
    }

    /// The name of the pin that replaces this owner's hold where the owner is absent: in an export,
    /// in a tier's list of pins, and after the node has left its cluster.
    pub fn pin_name(&self) -> Option<String> {
        let name = match self.kind {
            OwnerKind::ClusterCopy | OwnerKind::TaskResult => CLUSTER_PIN_NAME,
            OwnerKind::Request => "pinning",
            OwnerKind::Files => "files",
            _ => &self.name,
        };
        (!name.is_empty()).then(|| name.to_owned())
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind.as_str().replace('_', " "))?;
        if self.name.is_empty() {
            Ok(())
        } else {
            write!(f, " {:?}", self.name)
        }
    }
}

/// A root that garbage collection keeps for an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    pub owner: Owner,
    pub root: Cid,
    /// Only a user's pin can be direct.
    pub scope: PinKind,
}

impl Hold {
    /// A hold on `root` and everything below it.
    pub fn new(owner: Owner, root: Cid) -> Hold {
        Hold {
            owner,
            root,
            scope: PinKind::Recursive,
        }
    }

    /// See [`Owner::pin_name`].
    pub fn to_pin(&self) -> Pin {
        Pin {
            cid: self.root,
            kind: self.scope,
            name: self.owner.pin_name(),
        }
    }
}

impl From<Pin> for Hold {
    fn from(pin: Pin) -> Hold {
        let owner = Owner {
            kind: OwnerKind::Pin,
            name: pin.name.unwrap_or_default(),
        };
        Hold {
            owner,
            root: pin.cid,
            scope: pin.kind,
        }
    }
}

/// Whether two CIDs name the same DAG, whatever their versions.
pub fn same_root(a: &Cid, b: &Cid) -> bool {
    a.codec() == b.codec() && a.hash() == b.hash()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_owners_keep_their_kind_and_their_key() {
        for (key, kind) in [
            ("pin:00ff", OwnerKind::ClusterCopy),
            ("pinning:Qm", OwnerKind::Request),
            ("task:a:1", OwnerKind::Attempt),
            ("cluster:a:1", OwnerKind::TaskResult),
            ("here:a", OwnerKind::LocalResult),
            ("registry-version:model:a@1", OwnerKind::Version),
            ("version:1", OwnerKind::Library),
            ("pin", OwnerKind::Library),
        ] {
            let owner = Owner::from_key(key);
            assert_eq!((owner.kind, owner.key().as_str()), (kind, key));
        }
    }
}
