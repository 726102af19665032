//! Sans-IO: how members advertise their handlers, and how a task requests a handler version, a mode
//! or a sent program.
//!
//! Each request is a [need](super::needs) that begins with `ipfs-kit.`, so no leader assigns the
//! task to a worker that would ignore it. The worker checks it again, and hides it from the
//! handler.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, PeerId, id_text};

use super::{
    bundle::{Python, RUNS_BUNDLES},
    needs::{FEATURE, NEEDS},
    spec::{MAX_PARAM_BYTES, MAX_PARAMS},
};

type Params = BTreeMap<String, String>;

/// The kind of the tasks whose author sends the program to run.
pub const SENT_KIND: &str = "ipfs-kit.program";
/// The parameter with the CID of a sent program.
pub const PROGRAM: &str = "ipfs-kit.program";
/// The parameter with the size of the input, in bytes.
pub const BYTES: &str = "ipfs-kit.bytes";
/// The need and the parameter of a task whose program runs once for each file. The value has the
/// entries to skip, with `/` between them.
pub const EACH: &str = "ipfs-kit.each";
/// As the need [`EACH`], in the tasks that release 0.3.0 submits.
pub const EACH_SEPARATE: &str = "ipfs-kit.each.2";
/// As the need [`EACH`], for a worker that reads a run's standard output from a pipe. Earlier
/// releases gave the run a file, which each opening of `/dev/stdout` emptied.
pub const EACH_PIPED: &str = "ipfs-kit.each.3";
/// The parameter with the input entries that all tasks of a stage share, separated by `/`. A worker
/// may cache them.
pub const SHARED: &str = "ipfs-kit.shared";
/// The parameter with the chunker for a task's output.
pub const CHUNKER: &str = "ipfs-kit.chunker";
/// Part of the error of a task whose handler version is not installed. Released members match this
/// text.
pub const OTHER_VERSION: &str = "the handler has changed since the task was submitted";
/// The feature of a worker that runs the programs of all authors.
pub const ANY_AUTHOR: &str = "ipfs-kit.author.any";

/// The prefix of an [`author_feature`].
pub(super) const AUTHOR: &str = "ipfs-kit.author.";
/// The prefix of a [`version_feature`].
const VERSION: &str = "ipfs-kit.version.";
/// The prefix of a [`slots_entry`].
const SLOTS: &str = "#ipfs-kit.slots ";
/// The number of parameters that a job adds to those of a stage for scheduling.
const SCHEDULING_PARAMS: usize = 5;
/// The bytes that are reserved for a job's scheduling parameters.
const SCHEDULING_BYTES: usize = 512;

/// A handler of one member, or of all members that have the same version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HandlerInfo {
    /// A hash of everything that determines the handler's results. Without it, results cannot be
    /// reused.
    pub version: Option<String>,
    /// Whether the operator has declared that equal inputs give equal results.
    pub deterministic: bool,
    /// Whether the handler can run once for each file.
    pub each: bool,
    /// How many of the handler's tasks run at once.
    pub slots: u32,
    /// Whether all of the members know the parameter [`SHARED`].
    pub caches: bool,
    /// Whether all of the members meet the need [`EACH_SEPARATE`]. Only release 0.3.0 reads it.
    pub separates_stdout: bool,
    /// Whether any of the members runs bundles.
    pub bundles: bool,
    /// The Pythons with which the members run bundles.
    pub pythons: BTreeSet<Python>,
}

/// A hash that fits into the name of a feature.
pub fn digest(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes)[..16])
}

/// The feature of a worker that has this version of a handler.
pub fn version_feature(version: &str) -> String {
    format!("{VERSION}{version}")
}

/// The feature of a worker that runs this author's programs.
pub fn author_feature(author: PeerId) -> String {
    format!("{AUTHOR}{}", digest(&author.to_bytes()))
}

/// Whether a member with these kinds and features runs this author's programs.
pub fn allows(kinds: &[String], author: PeerId) -> bool {
    has(kinds, ANY_AUTHOR) || has(kinds, &author_feature(author))
}

/// Whether a member with these kinds and features has a feature without a number.
pub fn has(kinds: &[String], feature: &str) -> bool {
    kinds
        .iter()
        .any(|entry| entry.strip_prefix(FEATURE) == Some(feature))
}

/// The error of a task whose program may not run.
pub fn not_allowed(author: PeerId) -> String {
    format!(
        "programs sent by {author} are not allowed; on each node that is to run them, run \
         `ipfs-kit config set tasks.program_authors {author}`, adding any other authors \
         after commas"
    )
}

/// The entry among a member's kinds that limits the tasks of one kind.
pub fn slots_entry(kind: &str, slots: u32) -> String {
    format!("{SLOTS}{kind} {slots}")
}

/// Reads a [`slots_entry`].
pub fn read_slots(entry: &str) -> Option<(&str, u64)> {
    let (kind, slots) = entry.strip_prefix(SLOTS)?.split_once(' ')?;
    Some((kind, slots.parse().ok()?))
}

pub fn add_need(params: &mut Params, need: &str) {
    params
        .entry(NEEDS.into())
        .and_modify(|needs| *needs = format!("{needs} {need}"))
        .or_insert_with(|| need.into());
}

/// Restricts the task to this version of its handler.
pub fn require_version(params: &mut Params, version: &str) {
    add_need(params, &version_feature(version));
}

/// The version that [`require_version`] has set, if any.
pub fn required_version(params: &Params) -> Option<&str> {
    params
        .get(NEEDS)?
        .split_whitespace()
        .find_map(|need| need.strip_prefix(VERSION))
}

/// Makes the program run once for each file of the input, except in the entries `shared`. Needs
/// count in the key of a cached result, so no result of a worker without [`EACH_PIPED`] is reused.
pub fn run_for_each_file(params: &mut Params, shared: &[&str]) {
    add_need(params, EACH_PIPED);
    params.insert(EACH.into(), shared.join("/"));
}

/// Lets the worker cache the entries `shared` of the input, if the parameters have room for that.
pub fn share_entries(params: &mut Params, shared: &[&str]) {
    let names = shared.join("/");
    let bytes: usize = params
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if params.len() + SCHEDULING_PARAMS < MAX_PARAMS
        && bytes + names.len() + SCHEDULING_BYTES < MAX_PARAM_BYTES
    {
        params.insert(SHARED.into(), names);
    }
}

/// Names the program of `author`'s task of the kind [`SENT_KIND`].
pub fn send_program(params: &mut Params, program: Cid, author: PeerId) {
    add_need(params, &author_feature(author));
    params.insert(PROGRAM.into(), program.to_string());
}

/// The needs that the task's submitter has named.
pub fn own_needs(params: &Params) -> Vec<String> {
    let needs = params
        .get(NEEDS)
        .into_iter()
        .flat_map(|needs| needs.split_whitespace());
    needs
        .filter(|need| !need.starts_with("ipfs-kit."))
        .map(str::to_owned)
        .collect()
}

/// How a task asks its worker to run the handler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Invocation {
    pub version: Option<String>,
    /// The entries to skip, if the program runs once for each file.
    pub each: Option<Vec<String>>,
    pub program: Option<Cid>,
    pub is_bundle: bool,
    /// The entries of the input that other tasks have too.
    pub shared: Vec<String>,
}

impl Invocation {
    /// Removes the invocation from a task's parameters, so that the handler cannot see it and its
    /// result cannot depend on it.
    pub fn take(params: &mut Params) -> Self {
        let version = required_version(params).map(str::to_owned);
        let own = own_needs(params);
        let is_bundle = params
            .get(NEEDS)
            .is_some_and(|needs| needs.split_whitespace().any(|need| need == RUNS_BUNDLES));
        if own.is_empty() {
            params.remove(NEEDS);
        } else {
            params.insert(NEEDS.into(), own.join(" "));
        }

        let entries =
            |names: String| Vec::from_iter(names.split_terminator('/').map(str::to_owned));
        let each = params.remove(EACH).map(entries);
        let shared = params.remove(SHARED).map(entries).unwrap_or_default();
        let program = params
            .remove(PROGRAM)
            .and_then(|cid| id_text::decode(&cid).ok());
        Invocation {
            version,
            each,
            program,
            is_bundle,
            shared,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Needs, spec::tests::cid};

    #[test]
    fn requests_are_needs_that_the_handler_does_not_see() {
        let own = Params::from([(NEEDS.into(), "gpu".into())]);
        let author = PeerId::random();
        let version = digest(b"1");
        let mut params = own.clone();
        require_version(&mut params, &version);
        run_for_each_file(&mut params, &["a", "b"]);
        send_program(&mut params, cid("program"), author);

        let fits = |allowed: &str| {
            let features = ["gpu", EACH_PIPED, &version_feature(&version), allowed]
                .map(|name| format!("#{name}"));
            Needs::of(&params).unwrap().are_met_by(&features)
        };
        assert!(
            fits(ANY_AUTHOR)
                && fits(&author_feature(author))
                && !fits(&author_feature(PeerId::random()))
        );

        let each = Some(vec!["a".into(), "b".into()]);
        let program = Some(cid("program"));
        assert_eq!(
            Invocation::take(&mut params),
            Invocation {
                version: Some(version),
                each,
                program,
                ..Invocation::default()
            }
        );
        assert_eq!(params, own);
    }
}
