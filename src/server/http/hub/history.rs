//! Sans-IO: the versions and aliases of a name, as the commits and references of a repository.

use jiff::Timestamp;
use serde_json::{Value, json};

use ipfs_kit_datasets::{Log, Version};

/// `main` is the only branch, and the other aliases are tags.
pub(super) fn refs(log: &Log, main: &Version) -> Value {
    let describe = |kind: &str, name: &str, version: &Version| {
        json!({
            "name": name,
            "ref": format!("refs/{kind}/{name}"),
            "targetCommit": version.commit(),
        })
    };

    let mut tags = Vec::new();
    for version in &log.versions {
        let aliases = version.aliases.iter().filter(|alias| *alias != "main");
        tags.extend(aliases.map(|alias| describe("tags", alias, version)));
    }
    json!({
        "branches": [describe("heads", "main", main)],
        "tags": tags,
        "converts": [],
        "pullRequests": [],
    })
}

/// The versions up to `last`, newest first.
pub(super) fn commits(log: &Log, last: &Version) -> Value {
    let describe = |version: &Version| {
        let created = Timestamp::from_millisecond(version.created_ms as i64).unwrap_or_default();
        json!({
            "id": version.commit(),
            "title": version.reference,
            "message": version.message.as_deref().unwrap_or_default(),
            "authors": [{"user": version.author}],
            "date": format!("{created:.3}"),
        })
    };
    let earlier = log.versions.iter().filter(|it| it.version <= last.version);
    earlier.map(describe).collect()
}
