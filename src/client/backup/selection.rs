//! Sans-IO: the pins and versions of a backup as users name them, and those that a restore takes.

use std::collections::HashSet;

use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{Cid, Kind, cid};
use ipfs_kit_datasets::{SavedName, SavedVersion};
use ipfs_kit_member::{
    backup::{SavedConfiguration, SavedState},
    catalog::{Entry, Owner},
};
use ipfs_kit_store::pins::same_root;

use super::{BackupError, Result};

pub struct Contents {
    pub(super) configuration: SavedConfiguration,
    /// All holds but those of versions.
    pub(super) pins: Vec<Entry>,
    /// Each name with those of its versions that count.
    pub(super) names: Vec<(SavedName, Vec<SavedVersion>)>,
}

/// A pin or a version.
#[derive(Serialize, JsonSchema)]
pub struct HoldLine {
    /// The pin's CID, or the version's ID
    pub cid: String,
    /// The pin's name, or the version's reference
    pub name: Option<String>,
    /// The pin's owner; null for a version, and for a user's pin
    pub owner: Option<String>,
    /// An alias of the version
    pub aliases: Vec<String>,
    /// Whether the cluster has sent every block; `verify` finds later damage
    pub complete: bool,
}

impl HoldLine {
    pub(super) fn of_pin(pin: &Entry) -> Self {
        HoldLine {
            cid: pin.cid.to_string(),
            name: pin.name.clone(),
            owner: Some(pin.id.owner.clone()).filter(|owner| !owner.is_empty()),
            aliases: Vec::new(),
            complete: true,
        }
    }

    fn of_version(version: &SavedVersion) -> Self {
        HoldLine {
            cid: version.id.to_string(),
            name: Some(version.reference.clone()),
            owner: None,
            aliases: version.aliases.clone(),
            complete: true,
        }
    }

    pub fn text(&self) -> String {
        let mut words = vec![self.cid.clone()];
        words.extend(self.name.clone());
        words.extend(self.aliases.iter().map(|alias| format!("@{alias}")));
        words.extend(self.owner.iter().map(|owner| format!("(owner {owner})")));
        words.extend((!self.complete).then(|| "(incomplete)".into()));
        words.join(" ")
    }
}

impl Contents {
    pub(super) fn of(state: SavedState) -> Result<Contents> {
        let mut pins = state.holds;
        pins.retain(|hold| !matches!(Owner::parse(&hold.id.owner), Owner::Versions(_)));

        let mut names = Vec::new();
        for name in SavedName::read(&state.registry_rows)? {
            let versions = name.versions();
            names.push((name, versions));
        }

        Ok(Contents {
            configuration: state.configuration,
            pins,
            names,
        })
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &SavedVersion> {
        self.names.iter().flat_map(|(_, versions)| versions)
    }

    /// The numbers of pins and of versions.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.pins.len(), self.versions().count())
    }

    /// All pins and versions; `incomplete` are the roots that lack blocks.
    pub fn lines(&self, incomplete: &[Cid]) -> Vec<HoldLine> {
        let incomplete: HashSet<String> = incomplete.iter().map(Cid::to_string).collect();
        let versions = self.versions().map(HoldLine::of_version);
        let lines = versions.chain(self.pins.iter().map(HoldLine::of_pin));

        let mark = |line: HoldLine| HoldLine {
            complete: !incomplete.contains(&line.cid),
            ..line
        };
        lines.map(mark).collect()
    }

    /// A line for each pin and version that has one of these roots.
    pub(super) fn names_of(&self, roots: &[Cid]) -> Vec<String> {
        let roots: HashSet<&Cid> = roots.iter().collect();
        let versions = self
            .versions()
            .filter(|version| roots.contains(&version.id));
        let pins = self.pins.iter().flat_map(Entry::history);
        let pins = pins.filter(|pin| roots.contains(&pin.cid));

        let lines = versions.map(HoldLine::of_version);
        let lines = lines.chain(pins.map(|pin| HoldLine::of_pin(&pin)));
        lines.map(|line| line.text()).collect()
    }

    /// Keeps what these texts name: a CID, a pin's name, `model:NAME` or `model:NAME@VERSION`.
    pub(super) fn keep_only(&mut self, texts: &[String]) -> Result<()> {
        for text in texts {
            let is_pin = self.pins.iter().any(|pin| names_pin(text, pin));
            let is_version = self.names.iter().any(|(name, versions)| {
                versions
                    .iter()
                    .any(|version| names_version(text, name, version))
            });

            if !is_pin && !is_version {
                let message = format!(
                    "the backup has no pin or version '{text}'; `ipfs-kit cluster backups show` \
                     lists them"
                );
                return Err(BackupError::new(Kind::NotFound, message));
            }
        }

        self.pins
            .retain(|pin| texts.iter().any(|text| names_pin(text, pin)));
        for (name, versions) in &mut self.names {
            versions.retain(|version| texts.iter().any(|text| names_version(text, name, version)));
        }
        self.names.retain(|(_, versions)| !versions.is_empty());
        Ok(())
    }
}

fn names_root(text: &str, root: &Cid) -> bool {
    cid::parse(text).is_ok_and(|cid| same_root(&cid, root))
}

fn names_pin(text: &str, pin: &Entry) -> bool {
    pin.name.as_deref() == Some(text) || names_root(text, &pin.cid)
}

fn names_version(text: &str, name: &SavedName, version: &SavedVersion) -> bool {
    match text.strip_prefix(&name.full_name()) {
        Some("") => true,
        Some(rest) if rest.starts_with('@') => name.select(text) == Some(version.id),
        _ => names_root(text, &version.id),
    }
}
