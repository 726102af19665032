//! Settings of the whole cluster, kept in its log and in force on all masters at once. [`document`] has their changes and votes,
//! [`members`] distributes the cluster-wide values for node settings to all members.

pub mod document;
pub mod members;

use std::{collections::BTreeSet, time::Duration};

use crate::base::{
    HasKind, Kind, NodeId, Role,
    units::{read_duration, read_size},
};

use super::{Cluster, ClusterError, ctx::Ctx, log_value, plan::placement::Copies, raft::State, state::StateError};

use document::{Author, Change, Document, Proposal, Values, VoteResult};

/// Time limit of a change.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);
/// The key of the [`Document`] in the log.
pub(super) const KEY: &str = "settings";

/// The allowed values of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Allowed {
    /// A whole number from the first to the second.
    Range(u64, u64),
    /// The texts that this function reads as numbers: it gets the setting's name and a text, and its error says what is allowed.
    Read(fn(&str, &str) -> Result<u64, String>),
}

/// A setting of the cluster, or one of its members' that it can set for all; the values are whole numbers.
#[derive(Clone, Debug)]
pub struct ClusterKey {
    /// Its name.
    pub name: &'static str,
    /// Its value unless it is set.
    pub default: u64,
    /// Its allowed values.
    pub allowed: Allowed,
    /// Whether a majority of the masters has to agree to a change.
    pub guarded: bool,
    /// Its description.
    pub about: &'static str,
}

const MIN: &str = "pins.min_copies";
const TARGET: &str = "pins.target_copies";
const MAX: &str = "pins.max_copies";
const DELAY: &str = "pins.repair_delay";
const RATE: &str = "pins.copy_rate";
const PER_AUTHOR: &str = "tasks.per_author";
const COPY_RESULTS: &str = "tasks.copy_results";

/// All settings of the cluster.
pub const KEYS: [ClusterKey; 7] = [
    ClusterKey {
        name: MIN,
        default: 1,
        allowed: Allowed::Range(1, 64),
        guarded: true,
        about: "copies of a pin below which it is copied at once, and below which no member gives one up",
    },
    ClusterKey {
        name: TARGET,
        default: 2,
        allowed: Allowed::Range(1, 64),
        guarded: false,
        about: "copies that the cluster keeps of a pin",
    },
    ClusterKey {
        name: MAX,
        default: 3,
        allowed: Allowed::Range(1, 64),
        guarded: false,
        about: "copies while one moves to another member",
    },
    ClusterKey {
        name: DELAY,
        default: 300,
        allowed: Allowed::Read(seconds),
        guarded: false,
        about: "seconds after which the copies of a lost member are made elsewhere",
    },
    ClusterKey {
        name: RATE,
        default: 100 * 1024 * 1024,
        allowed: Allowed::Read(bytes),
        guarded: false,
        about: "most bytes a second that a member fetches for its copies; 0 is no limit",
    },
    ClusterKey {
        name: PER_AUTHOR,
        default: 50_000,
        allowed: Allowed::Range(1, 100_000),
        guarded: false,
        about: "most unfinished tasks of one author, of the 100,000 that the cluster takes",
    },
    ClusterKey {
        name: COPY_RESULTS,
        default: 0,
        allowed: Allowed::Range(0, 1),
        guarded: false,
        about: "1 = the results of tasks are copied like pins, and outlive the worker that made them",
    },
];

fn seconds(name: &str, text: &str) -> Result<u64, String> {
    let span = read_duration(text).filter(|span| span.subsec_nanos() == 0 && span.as_secs() <= 30 * 24 * 3600);
    let wrong = || format!("{name} is a duration in whole seconds from 0 to 30d, such as 10s or 5m, not '{text}'");
    span.map(|span| span.as_secs()).ok_or_else(wrong)
}

fn bytes(name: &str, text: &str) -> Result<u64, String> {
    let size = read_size(text.strip_suffix("/s").unwrap_or(text)).filter(|size| *size <= 1 << 40);
    size.ok_or_else(|| format!("{name} is a size from 0 to 1TiB, such as 50MiB, not '{text}'"))
}

fn refused(kind: Kind, message: impl Into<String>) -> ClusterError {
    ClusterError::Refused { kind, message: message.into() }
}

/// Finds a setting of the cluster, or one of its members'.
fn key(ctx: &Ctx, name: &str) -> Result<&'static ClusterKey, ClusterError> {
    let (own, of_members) = (KEYS.iter(), ctx.data.member_keys().iter());
    own.chain(of_members).find(|key| key.name == name).ok_or_else(|| {
        let known: Vec<&str> = KEYS.iter().map(|key| key.name).collect();
        let why = format!(
            "'{name}' is no setting of the cluster; there are {}, and those of 'ipfs-kit config show' that are numbers, \
             sizes, times, or true or false, but for import.…",
            known.join(", ")
        );
        refused(Kind::Invalid, why)
    })
}

/// Reads a value; `None` for `default`.
fn number(key: &ClusterKey, text: &str) -> Result<Option<u64>, ClusterError> {
    if text == "default" {
        return Ok(None);
    }
    let number = match key.allowed {
        Allowed::Range(least, most) => {
            let number = text.parse().ok().filter(|number| (least..=most).contains(number));
            let wrong = || format!("{} is a whole number from {least} to {most}, not '{text}'", key.name);
            number.ok_or_else(wrong)
        }
        Allowed::Read(read) => read(key.name, text),
    };
    number.map(Some).map_err(|why| refused(Kind::Invalid, why))
}

/// A text that [`number`] reads as `value`. A member's durations are stored in milliseconds, but read as seconds.
fn spelling(key: &ClusterKey, value: Option<u64>) -> String {
    let Some(value) = value else { return "default".into() };
    let texts = [value.to_string(), format!("{}s", value / 1_000), format!("{value}ms"), (value > 0).to_string()];
    let found = texts.iter().find(|text| number(key, text).is_ok_and(|read| read == Some(value)));
    found.unwrap_or(&texts[0]).clone()
}

/// The value of a setting, or its default.
fn value(document: &Document, name: &str) -> u64 {
    let default = KEYS.iter().find(|key| key.name == name).map_or(0, |key| key.default);
    document.value(name).unwrap_or(default)
}

fn copies_in(document: &Document) -> Copies {
    let number = |name| value(document, name) as usize;
    Copies { min: number(MIN), target: number(TARGET), max: number(MAX) }
}

/// Checks what settings demand of each other.
fn check(document: &Document) -> Result<(), ClusterError> {
    let Copies { min, target, max } = copies_in(document);
    if min > target || target > max {
        let why = format!(
            "{MIN} {min}, {TARGET} {target} and {MAX} {max} would not be in ascending order; change the others first"
        );
        return Err(refused(Kind::Invalid, why));
    }
    Ok(())
}

fn read(state: &State) -> Result<Document, StateError> {
    let record = state.setting(KEY)?;
    let damaged = |e: serde_json::Error| StateError::Damaged { table: KEY, reason: e.to_string() };
    Document::read(record.as_ref().map(|record| &record.value[..])).map_err(damaged)
}

/// How many copies there are of each pin, and after how many milliseconds those of a lost member are made elsewhere.
pub(super) fn placement(state: &State) -> Result<(Copies, u64), StateError> {
    let document = read(state)?;
    Ok((copies_in(&document), value(&document, DELAY) * 1_000))
}

/// How many unfinished tasks one author may have.
pub(super) fn tasks_per_author(state: &State) -> Result<u64, StateError> {
    Ok(value(&read(state)?, PER_AUTHOR))
}

/// Whether the results of tasks are copied like pins.
pub(super) fn copy_results(state: &State) -> Result<bool, StateError> {
    Ok(value(&read(state)?, COPY_RESULTS) > 0)
}

/// How many bytes a second a member may fetch for its copies.
pub(super) fn copy_rate(state: &State) -> Result<u64, StateError> {
    Ok(value(&read(state)?, RATE))
}

/// A setting of the cluster with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSetting {
    /// Its name.
    pub name: &'static str,
    /// Its value.
    pub value: u64,
    /// The revision that set it; `None` = it has its default.
    pub revision: Option<u64>,
    /// Whether a majority of the masters has to agree to a change.
    pub guarded: bool,
    /// Its description.
    pub about: &'static str,
}

impl ClusterSetting {
    fn of(key: &'static ClusterKey, document: &Document) -> Self {
        let revision = document.values.get(key.name).map(|(_, revision)| *revision);
        let ClusterKey { name, default, guarded, about, .. } = *key;
        ClusterSetting { name, value: document.value(name).unwrap_or(default), revision, guarded, about }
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

impl Cluster {
    /// The settings of the cluster with their latest changes.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when the leader cannot be reached.
    pub async fn all_settings(&self) -> Result<ClusterSettings, ClusterError> {
        let ctx = self.ctx()?;
        let rows = log_value::read(&ctx, CHANGE_LIMIT).await?;
        let text = rows.iter().find(|(name, ..)| name == KEY).map(|(_, value, _)| value.as_str());
        let mut document = parse(text)?;
        document.expire_proposals(ctx.clock.now_ms());
        let of_members = ctx.data.member_keys().iter().filter(|key| document.values.contains_key(key.name));
        let settings = KEYS.iter().chain(of_members).map(|key| ClusterSetting::of(key, &document)).collect();
        let Document { revision, changes, proposals, .. } = document;
        Ok(ClusterSettings { revision, settings, changes, proposals })
    }

    /// The settings of the cluster.
    ///
    /// # Errors
    /// As [`Cluster::all_settings`].
    pub async fn settings(&self) -> Result<Vec<ClusterSetting>, ClusterError> {
        Ok(self.all_settings().await?.settings)
    }

    /// Changes the document of the settings in the log; `edit` gets the masters too.
    async fn edit_settings<T>(
        &self,
        edit: impl Fn(&mut Document, &BTreeSet<NodeId>, Author) -> Result<T, ClusterError>,
    ) -> Result<T, ClusterError> {
        let ctx = self.ctx()?;
        let side = ctx.master("change the cluster's settings")?;
        ctx.catch_up(side, CHANGE_LIMIT).await?;
        let members = side.raft.state().members();
        let members = members.map_err(|e| ClusterError::Storage { kind: e.kind(), message: e.to_string() })?;
        let masters = members.iter().filter(|member| member.role == Role::Master).map(|member| member.node).collect();
        let node = ctx.node.ok_or(ClusterError::NotMember)?;
        log_value::change(&ctx, KEY, CHANGE_LIMIT, |old| {
            let before = parse(old)?;
            let mut document = before.clone();
            document.expire_proposals(ctx.clock.now_ms());
            let done = edit(&mut document, &masters, Author { node, time_ms: ctx.clock.now_ms() })?;
            check(&document)?;
            Ok((done, (document != before).then(|| document.text())))
        })
        .await
    }

    /// Changes a setting of the cluster, or one of its members' for all that do not set it themselves; `default` leaves it to
    /// them again. Returns once the change is in the log. On masters only.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for an unknown setting, a value that is not allowed, and a
    /// guarded setting while there are several masters.
    pub async fn set_setting(&self, name: &str, value: &str) -> Result<ClusterSetting, ClusterError> {
        let ctx = self.ctx()?;
        let key = key(&ctx, name)?;
        let number = number(key, value)?;
        self.edit_settings(|document, masters, author| {
            set(&ctx, document, [(name.to_owned(), number)].into(), masters, author)?;
            Ok(ClusterSetting::of(key, document))
        })
        .await
    }

    /// Returns all settings to their values at an earlier revision; returns the new revision. On masters only.
    ///
    /// # Errors
    /// As [`Cluster::set_setting`], and [`ClusterError::Refused`] when that revision is not known any more.
    pub async fn roll_back_settings(&self, revision: u64) -> Result<u64, ClusterError> {
        let ctx = self.ctx()?;
        self.edit_settings(|document, masters, author| {
            let unknown = || {
                format!(
                    "revision {revision} cannot be restored; 'ipfs-kit cluster config history' lists those that can"
                )
            };
            let values = document.values_at(revision).ok_or_else(|| refused(Kind::NotFound, unknown()))?;
            set(&ctx, document, values, masters, author)?;
            Ok(document.revision)
        })
        .await
    }

    /// Proposes a value for a setting, with this master's vote. It holds as soon as a majority of the masters agrees, which may be
    /// at once.
    ///
    /// # Errors
    /// As [`Cluster::set_setting`], and [`ClusterError::Refused`] when there are too many proposals.
    pub async fn propose_setting(&self, name: &str, value: &str) -> Result<(Proposal, VoteResult), ClusterError> {
        let key = key(&*self.ctx()?, name)?;
        let number = number(key, value)?;
        self.edit_settings(|document, masters, author| {
            // Otherwise the deciding vote would fail.
            let mut accepted = document.clone();
            accepted.set([(name.to_owned(), number)].into(), author);
            check(&accepted)?;
            let many = || refused(Kind::Busy, "too many proposals are open; vote on them first");
            let id = document.propose(name, number, author).ok_or_else(many)?;
            document.settle(id, masters, author).ok_or_else(|| unknown_proposal(id))
        })
        .await
    }

    /// Gives this master's vote on a proposal.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] when there is no such proposal.
    pub async fn vote_on_setting(&self, id: u64, agree: bool) -> Result<(Proposal, VoteResult), ClusterError> {
        self.edit_settings(|document, masters, author| {
            let proposal = document.proposals.iter_mut().find(|proposal| proposal.id == id);
            proposal.ok_or_else(|| unknown_proposal(id))?.votes.insert(author.node, agree);
            document.settle(id, masters, author).ok_or_else(|| unknown_proposal(id))
        })
        .await
    }
}

/// Changes settings by the will of one master.
fn set(
    ctx: &Ctx,
    document: &mut Document,
    values: Values,
    masters: &BTreeSet<NodeId>,
    author: Author,
) -> Result<(), ClusterError> {
    let guarded = |name: &String| key(ctx, name).is_ok_and(|key| key.guarded);
    let changes = values.iter().find(|(name, value)| guarded(name) && document.value(name) != **value);
    if let (Some((name, value)), true) = (changes, masters.len() > 1) {
        let value = spelling(key(ctx, name)?, *value);
        let why = format!(
            "a majority of the masters has to agree to a change of {name}: ipfs-kit cluster config propose {name} {value}"
        );
        return Err(refused(Kind::Denied, why));
    }
    document.set(values, author);
    Ok(())
}

fn unknown_proposal(id: u64) -> ClusterError {
    let why = format!("there is no open proposal {id}; 'ipfs-kit cluster config show' lists them");
    refused(Kind::NotFound, why)
}

fn parse(text: Option<&str>) -> Result<Document, ClusterError> {
    let damaged = |e: serde_json::Error| ClusterError::Storage { kind: Kind::Corrupt, message: e.to_string() };
    Document::read(text).map_err(damaged)
}
