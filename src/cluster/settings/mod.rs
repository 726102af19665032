//! Settings of the whole cluster, kept in its log and in force on all masters at once. [`document`]
//! has their changes and votes, [`members`] distributes the cluster-wide values for node settings
//! to all members.

pub mod feed;
pub mod members;
pub mod privacy;

use std::{collections::BTreeSet, time::Duration};

use ipfs_kit_base::{
    Kind, NodeId, Role,
    units::{read_duration, read_size},
};

use self::privacy::Policy;
use super::{
    link::{Link, REQUEST_TIMEOUT},
    local::options::DataPlane,
    model::{ClusterError, refused, storage},
    raft::State,
    state::{
        StateError,
        group::Copies,
        rows::Table as _,
        settings::{Author, Change, Document, History, Proposal, Settings, Values},
    },
};

pub use super::{
    model::setting::{Allowed, ClusterKey},
    state::settings as document,
};

/// The key of the events that changes of settings cause.
pub const KEY: &str = Settings::NAME;
/// The most changes that the history keeps.
const MAX_HISTORY: u64 = 10_000;

const MIN: &str = document::MIN_COPIES;
const TARGET: &str = document::TARGET_COPIES;
const MAX: &str = document::MAX_COPIES;
const REPAIR_DELAY: &str = "pins.repair_delay";
const COPY_RATE: &str = "pins.copy_rate";
const PER_AUTHOR: &str = "tasks.per_author";
const COPY_RESULTS: &str = "tasks.copy_results";
pub const JOB_RETENTION: &str = "jobs.retention";
pub const DEFAULT_JOB_RETENTION: Duration = Duration::from_secs(30 * DAY_SECONDS);
const JOB_QUOTA: &str = "jobs.quota";
const FORGET_AFTER: &str = "members.forget_after";

const DAY_SECONDS: u64 = 24 * 3600;
/// The highest value of `pins.copy_rate`, in bytes per second.
const MAX_COPY_RATE: u64 = 1 << 40;

/// The settings of the cluster's pins and tasks. `Cluster::settings` lists all.
pub const KEYS: [ClusterKey; 7] = [
    ClusterKey {
        name: MIN,
        default: document::DEFAULT_COPIES.min as u64,
        allowed: Allowed::Range(1, 64),
        guarded: true,
        about: "minimum number of copies of a pin; below it, repair starts at once and no member \
         drops its copy",
    },
    ClusterKey {
        name: TARGET,
        default: document::DEFAULT_COPIES.target as u64,
        allowed: Allowed::Range(1, 64),
        guarded: false,
        about: "number of copies that the cluster keeps of a pin",
    },
    ClusterKey {
        name: MAX,
        default: document::DEFAULT_COPIES.max as u64,
        allowed: Allowed::Range(1, 64),
        guarded: false,
        about: "maximum number of copies of a pin while one moves to another member",
    },
    ClusterKey {
        name: REPAIR_DELAY,
        default: 300,
        allowed: Allowed::Read(seconds),
        guarded: false,
        about: "seconds before the copies of a lost member are recreated on other members",
    },
    ClusterKey {
        name: COPY_RATE,
        default: 100 * 1024 * 1024,
        allowed: Allowed::Read(bytes),
        guarded: false,
        about: "maximum bytes per second that a member fetches for its copies; 0 is no limit",
    },
    ClusterKey {
        name: PER_AUTHOR,
        default: 50_000,
        allowed: Allowed::Range(1, 100_000),
        guarded: false,
        about: "maximum number of unfinished tasks per author; the cluster allows 100,000 in total",
    },
    ClusterKey {
        name: COPY_RESULTS,
        default: 0,
        allowed: Allowed::Range(0, 1),
        guarded: false,
        about: "1 = the outputs of a job's tasks are copied too, as the results of other tasks \
         always are",
    },
];

/// The other settings of the cluster: the length of [`KEYS`] is part of the public API.
const LATER_KEYS: &[ClusterKey] = &[
    ClusterKey {
        name: JOB_RETENTION,
        default: DEFAULT_JOB_RETENTION.as_secs(),
        allowed: Allowed::Read(retention),
        guarded: false,
        about: "seconds to keep a job's results, and a detached job with its input; 0 is no limit",
    },
    ClusterKey {
        name: JOB_QUOTA,
        default: 10 << 30,
        allowed: Allowed::Read(quota),
        guarded: false,
        about: "maximum bytes that detached jobs keep for a leecher, or for a token without the \
         `write` scope; 0 is no limit",
    },
    ClusterKey {
        name: FORGET_AFTER,
        default: 3600,
        allowed: Allowed::Read(seconds),
        guarded: false,
        about: "seconds before a lost worker is removed, unless a pin may need its copies; 0 is \
         never",
    },
    ClusterKey {
        name: privacy::PRIVATE,
        default: 0,
        allowed: Allowed::Read(privacy::read_flag),
        guarded: true,
        about: "1 = only members get content and CIDs, and gateways need a token or a signed link; \
         on by default in new clusters",
    },
    ClusterKey {
        name: privacy::PRIVATE_TOPICS,
        default: 0,
        allowed: Allowed::Read(privacy::read_flag),
        guarded: true,
        about: "1 = only members receive the cluster's topics; on by default in new clusters",
    },
];

/// All settings of the cluster, without those of its members.
pub fn own_keys() -> impl Iterator<Item = &'static ClusterKey> {
    KEYS.iter().chain(LATER_KEYS)
}

/// The unit of a setting of the cluster's own, unless its value is a plain number.
pub fn own_unit(name: &str) -> Option<&'static str> {
    match name {
        REPAIR_DELAY | JOB_RETENTION | FORGET_AFTER => Some("seconds"),
        JOB_QUOTA => Some("bytes"),
        COPY_RATE => Some("bytes_per_second"),
        privacy::PRIVATE | privacy::PRIVATE_TOPICS => Some("flag"),
        _ => None,
    }
}

/// The error for a value that the setting `name` does not allow.
fn invalid_value(name: &str, text: &str, expected: &str) -> String {
    format!("invalid value `{text}` for `{name}`: expected {expected}")
}

/// Parses a duration of whole seconds, up to `max_days`.
fn whole_seconds(text: &str, max_days: u64) -> Option<u64> {
    let span = read_duration(text)?;
    let is_allowed = span.subsec_nanos() == 0 && span.as_secs() <= max_days * DAY_SECONDS;
    is_allowed.then_some(span.as_secs())
}

fn retention(name: &str, text: &str) -> Result<u64, String> {
    let expected = "a duration in whole seconds from 0 to 3650d, such as 12h or 30d";
    whole_seconds(text, 3650).ok_or_else(|| invalid_value(name, text, expected))
}

fn quota(name: &str, text: &str) -> Result<u64, String> {
    read_size(text).ok_or_else(|| invalid_value(name, text, "a size such as 10GiB"))
}

fn seconds(name: &str, text: &str) -> Result<u64, String> {
    let expected = "a duration in whole seconds from 0 to 30d, such as 10s or 5m";
    whole_seconds(text, 30).ok_or_else(|| invalid_value(name, text, expected))
}

fn bytes(name: &str, text: &str) -> Result<u64, String> {
    read_size(text.strip_suffix("/s").unwrap_or(text))
        .filter(|size| *size <= MAX_COPY_RATE)
        .ok_or_else(|| invalid_value(name, text, "a size from 0 to 1TiB, such as 50MiB"))
}

/// Finds a setting of the cluster, or one of its members'.
pub fn key(data: &dyn DataPlane, name: &str) -> Result<&'static ClusterKey, ClusterError> {
    let mut keys = own_keys().chain(data.member_keys());
    if let Some(key) = keys.find(|key| key.name == name) {
        return Ok(key);
    }

    if name == "tasks.program_authors" {
        let why = format!(
            "each node decides whose programs it runs; run `ipfs-kit config set {name} any` on \
             the workers, or list peer IDs in place of `any`"
        );
        return Err(refused(Kind::Invalid, why));
    }

    let known: Vec<&str> = own_keys().map(|key| key.name).collect();
    let why = format!(
        "unknown cluster setting `{name}`: expected one of {}, or a node setting from \
         `ipfs-kit config show` that is a number, size, duration or boolean, except `import.*` \
         and `cluster.*`",
        known.join(", ")
    );
    Err(refused(Kind::Invalid, why))
}

/// Parses a setting's value; `None` for `default`.
pub fn number(key: &ClusterKey, text: &str) -> Result<Option<u64>, ClusterError> {
    if text == "default" {
        return Ok(None);
    }

    let number = match key.allowed {
        Allowed::Range(min, max) => {
            let number = text
                .parse()
                .ok()
                .filter(|number| (min..=max).contains(number));
            number.ok_or_else(|| {
                invalid_value(
                    key.name,
                    text,
                    &format!("a whole number from {min} to {max}"),
                )
            })
        }
        Allowed::Read(read) => read(key.name, text),
    };
    number.map(Some).map_err(|why| refused(Kind::Invalid, why))
}

/// A text that [`number`] reads as `value`. A member's durations are stored in milliseconds, but
/// read as seconds.
pub fn format_value(key: &ClusterKey, value: Option<u64>) -> String {
    let Some(value) = value else {
        return "default".into();
    };

    let texts = [
        value.to_string(),
        format!("{}s", value / 1_000),
        format!("{value}ms"),
        (value > 0).to_string(),
    ];
    let found = texts
        .iter()
        .find(|text| number(key, text).is_ok_and(|read| read == Some(value)));
    found.unwrap_or(&texts[0]).clone()
}

/// The value of a setting, or its default.
fn value(document: &Document, name: &str) -> u64 {
    let default = own_keys()
        .find(|key| key.name == name)
        .map_or(0, |key| key.default);
    document.value(name).unwrap_or(default)
}

/// Checks the constraints between settings.
pub fn check(document: &Document) -> Result<(), ClusterError> {
    let Copies { min, target, max } = document.copies();
    if min > target || target > max {
        let why = format!(
            "`{MIN}` ({min}), `{TARGET}` ({target}) and `{MAX}` ({max}) must be in ascending \
             order; change the others first"
        );
        return Err(refused(Kind::Invalid, why));
    }
    Ok(())
}

fn read(state: &State) -> Result<Document, StateError> {
    Ok(state.row::<Settings>("")?.unwrap_or_default())
}

/// How many copies there are of each pin, and after how many milliseconds those of a lost member
/// are made elsewhere.
pub fn placement(state: &State) -> Result<(Copies, u64), StateError> {
    let document = read(state)?;
    Ok((document.copies(), value(&document, REPAIR_DELAY) * 1_000))
}

/// How many unfinished tasks one author may have.
pub fn tasks_per_author(state: &State) -> Result<u64, StateError> {
    Ok(value(&read(state)?, PER_AUTHOR))
}

/// Whether the outputs of a job's tasks are copied, like the results of other tasks.
pub fn copy_results(state: &State) -> Result<bool, StateError> {
    Ok(value(&read(state)?, COPY_RESULTS) > 0)
}

/// How many bytes a second a member may fetch for its copies.
pub fn copy_rate(state: &State) -> Result<u64, StateError> {
    Ok(value(&read(state)?, COPY_RATE))
}

/// How long an ended job is kept, if there is a limit.
pub fn job_retention_ms(state: &State) -> Result<Option<u64>, StateError> {
    let seconds = value(&read(state)?, JOB_RETENTION);
    Ok((seconds > 0).then_some(seconds * 1_000))
}

/// How long a lost worker stays a member, if there is a limit.
pub fn forget_after_ms(state: &State) -> Result<Option<u64>, StateError> {
    let seconds = value(&read(state)?, FORGET_AFTER);
    Ok((seconds > 0).then_some(seconds * 1_000))
}

/// How many bytes jobs keep for a submitter that may not pin, if there is a limit.
pub fn job_quota(state: &State) -> Result<Option<u64>, StateError> {
    let bytes = value(&read(state)?, JOB_QUOTA);
    Ok((bytes > 0).then_some(bytes))
}

/// A setting of the cluster with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSetting {
    /// The setting's name.
    pub name: &'static str,
    /// The current value.
    pub value: u64,
    /// The revision that set the value; `None` for the default.
    pub revision: Option<u64>,
    /// Whether a majority of the masters has to agree to a change.
    pub guarded: bool,
    /// The setting's description.
    pub about: &'static str,
}

impl ClusterSetting {
    pub fn of(key: &'static ClusterKey, document: &Document) -> Self {
        let revision = document.values.get(key.name).map(|(_, revision)| *revision);
        let ClusterKey {
            name,
            default,
            guarded,
            about,
            ..
        } = *key;
        ClusterSetting {
            name,
            value: document.value(name).unwrap_or(default),
            revision,
            guarded,
            about,
        }
    }
}

/// The settings of the cluster with their latest changes and the open proposals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The number of changes so far.
    pub revision: u64,
    /// All settings of the cluster, and those of its members that it sets.
    pub settings: Vec<ClusterSetting>,
    /// The latest changes, oldest first.
    pub changes: Vec<Change>,
    /// Proposals that masters vote on.
    pub proposals: Vec<Proposal>,
}

/// Changes settings without a vote. With several masters, a change of a guarded setting is refused.
pub fn set(
    data: &dyn DataPlane,
    document: &mut Document,
    values: Values,
    masters: &BTreeSet<NodeId>,
    author: Author,
) -> Result<(), ClusterError> {
    let guarded = |name: &String| key(data, name).is_ok_and(|key| key.guarded);
    let guarded_change = values
        .iter()
        .find(|(name, value)| guarded(name) && document.value(name) != **value);
    if let Some((name, value)) = guarded_change
        && masters.len() > 1
    {
        let value = format_value(key(data, name)?, *value);
        let why = format!(
            "changing `{name}` needs a majority of the masters; run \
             `ipfs-kit cluster config propose {name} {value}`"
        );
        return Err(refused(Kind::Denied, why));
    }

    document.set(values, author);
    Ok(())
}

pub fn unknown_proposal(id: u64) -> ClusterError {
    let why =
        format!("there is no open proposal {id}; run `ipfs-kit cluster config show` to list them");
    refused(Kind::NotFound, why)
}

/// The settings with their history, from the leader.
pub async fn fetch(link: &Link) -> Result<Document, ClusterError> {
    let mut document = link
        .row::<Settings>("", REQUEST_TIMEOUT)
        .await?
        .unwrap_or_default();
    let history = link.rows::<History>(REQUEST_TIMEOUT).await?.into_values();
    document.changes = history
        .filter(|change| change.revision <= document.revision)
        .collect();
    document.expire_proposals(link.clock.now_ms());
    Ok(document)
}

/// Changes the settings and their history in one step; `edit` gets the masters too.
pub async fn change<T>(
    link: &Link,
    edit: impl Fn(&mut Document, &BTreeSet<NodeId>, Author) -> Result<T, ClusterError>,
) -> Result<T, ClusterError> {
    let master = link.master("change the cluster's settings")?;
    link.catch_up(REQUEST_TIMEOUT).await?;

    let members = master.raft.state().members().map_err(storage)?;
    let masters = members
        .iter()
        .filter(|member| member.role == Role::Master)
        .map(|member| member.node)
        .collect();
    let node = link.node.ok_or(ClusterError::NotMember)?;

    let updating = link.update::<Settings, _>("", REQUEST_TIMEOUT, |row, writes| {
        let document = row.get_or_insert_default();
        document.expire_proposals(link.clock.now_ms());

        let before = Policy::of(document);
        let author = Author {
            node,
            time_ms: link.clock.now_ms(),
        };
        let output = edit(document, &masters, author)?;
        privacy::review(link, before, document)?;

        for change in document.changes.drain(..) {
            writes.push(History::write(
                &History::key(change.revision),
                Some(&change),
            ));
            writes.push(History::write(
                &History::key(change.revision.saturating_sub(MAX_HISTORY)),
                None,
            ));
        }

        check(document)?;
        Ok((output, Policy::of(document)))
    });
    let (output, policy) = updating.await?;

    // Wait until a new privacy level is enforced here: the caller's next command may add content.
    let mut filter = link.net.filter().watch();
    let in_force = filter.wait_for(|now| policy.applied_to(now.privacy) == now.privacy);
    let timed_out = |_| ClusterError::Timeout {
        what: "the saved setting to take effect".into(),
        limit: REQUEST_TIMEOUT,
    };
    tokio::time::timeout(REQUEST_TIMEOUT, in_force)
        .await
        .map(|_| output)
        .map_err(timed_out)
}
