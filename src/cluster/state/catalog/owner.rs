//! Sans-IO: the owners of the cluster's holds, and the text by which the catalog stores them.

use std::fmt;

use ipfs_kit_base::{Cid, cid};

use super::{Entry, FOLLOWED, REQUESTS, USER};

const BACKUP: &str = "backup:";
const JOBS: &str = "job:";
/// The length of a job's id, in base32 characters.
const JOB_ID_LENGTH: usize = 16;
const CHECKPOINT: &str = ":checkpoint-";
const PART_OF: &str = "part-of:";
const VERSIONS: &str = "registry:";

/// The owner of a hold in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// Users who pin without `--owner`.
    User,
    /// The name that was given with `--owner`.
    Named(String),
    /// Pins that follow an IPNS name or a DNSLink.
    Followed,
    /// The Pinning Service API's requests, by the name of their token.
    Requests(String),
    /// The inputs and the result of the detached job with this id.
    Job(String),
    /// A job's checkpoint. Slots 0 and 1 alternate, so that one checkpoint is held while the next
    /// is copied.
    Checkpoint { job: String, slot: u8 },
    /// The versions of `dataset:NAME` or `model:NAME`.
    Versions(String),
    /// The parts of this spread root.
    PartOf(Cid),
}

impl Owner {
    /// The reverse of `to_string`.
    pub fn parse(text: &str) -> Owner {
        if let Some(token) = text.strip_prefix(REQUESTS) {
            return Owner::Requests(token.into());
        }
        if let Some(whole) = text
            .strip_prefix(PART_OF)
            .and_then(|text| cid::parse(text).ok())
        {
            return Owner::PartOf(whole);
        }
        if let Some(job) = text.strip_prefix(JOBS).and_then(Owner::parse_job) {
            return job;
        }
        if let Some(name) = text.strip_prefix(VERSIONS)
            && (name.starts_with("dataset:") || name.starts_with("model:"))
        {
            return Owner::Versions(name.into());
        }

        match text {
            USER => Owner::User,
            FOLLOWED => Owner::Followed,
            _ => Owner::Named(text.into()),
        }
    }

    /// The owner of the holds of the backup with the random number `run`.
    pub fn of_backup(run: u64) -> Owner {
        Owner::Named(format!("{BACKUP}{run:016x}"))
    }

    pub fn is_job(&self) -> bool {
        matches!(self, Owner::Job(_) | Owner::Checkpoint { .. })
    }

    /// The spread root, if this is the owner of its parts.
    pub fn whole(&self) -> Option<Cid> {
        match self {
            Owner::PartOf(whole) => Some(*whole),
            _ => None,
        }
    }

    /// Parses the text after `job:`. Users may choose owners such as `job:nightly`, so only a
    /// well-formed job id counts.
    fn parse_job(text: &str) -> Option<Owner> {
        let (id, rest) = text.split_at_checked(JOB_ID_LENGTH)?;
        if !id
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7'))
        {
            return None;
        }

        match rest.strip_prefix(CHECKPOINT) {
            Some("0") => Some(Owner::Checkpoint {
                job: id.into(),
                slot: 0,
            }),
            Some("1") => Some(Owner::Checkpoint {
                job: id.into(),
                slot: 1,
            }),
            _ => rest.is_empty().then(|| Owner::Job(id.into())),
        }
    }
}

impl Entry {
    /// Whether this is the lease of a running push or upload.
    pub fn is_upload(&self) -> bool {
        let root = self.id.owner.strip_prefix("upload:");
        let is_streamed = root.is_some_and(|root| cid::parse(root).is_ok());
        let is_pushed = matches!(Owner::parse(&self.id.owner), Owner::Versions(_));
        self.expires_ms.is_some() && (is_streamed || is_pushed)
    }

    /// Whether this is the hold of a running backup. Users may choose owners such as
    /// `backup:nightly`, which do not count.
    pub fn is_of_backup(&self) -> bool {
        let digits = self.id.owner.strip_prefix(BACKUP);
        let run = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let is_of_run = run.is_some_and(|run| Owner::of_backup(run).to_string() == self.id.owner);
        self.expires_ms.is_some() && is_of_run
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::User => f.write_str(USER),
            Owner::Named(name) => f.write_str(name),
            Owner::Followed => f.write_str(FOLLOWED),
            Owner::Requests(token) => write!(f, "{REQUESTS}{token}"),
            Owner::Job(id) => write!(f, "{JOBS}{id}"),
            Owner::Checkpoint { job, slot } => write!(f, "{JOBS}{job}{CHECKPOINT}{slot}"),
            Owner::PartOf(whole) => write!(f, "{PART_OF}{whole}"),
            Owner::Versions(name) => write!(f, "{VERSIONS}{name}"),
        }
    }
}
