//! Sans-IO: the table of all settings ([`KEYS`]): name, environment variable, allowed values,
//! description. Each subject has its rows in a file of its own.

mod access;
mod cluster;
mod gateway;
mod import;
mod metadata;
mod names;
mod network;
mod pins;
mod retrieval;
mod serving;
mod storage;
mod swarm;
mod tasks;

pub(super) use tasks::{check_handler, handler};

use super::{
    Config,
    value::{Shape, Value, WRONG_KIND},
};

/// A setting.
pub struct Key {
    /// The setting's name: its path in a settings file, joined by dots.
    pub name: &'static str,
    /// The environment variable that sets it.
    pub variable: &'static str,
    /// Allowed values.
    pub shape: Shape,
    /// The description that users see.
    pub about: &'static str,
    /// Describes the default if it is not a fixed value.
    pub unset: &'static str,
    default: fn() -> Value,
    check: fn(&Value) -> Result<(), String>,
    /// The accessors of the setting's field in [`Config`], if it has one.
    field: Option<(SetField, GetField)>,
}

type SetField = fn(&mut Config, &Value) -> Result<(), String>;
type GetField = fn(&Config) -> Value;

impl Key {
    /// A setting that takes every value of its shape. It needs either [`Key::default`] or
    /// [`Key::unset()`].
    const fn new(
        name: &'static str,
        variable: &'static str,
        shape: Shape,
        about: &'static str,
    ) -> Key {
        Key {
            name,
            variable,
            shape,
            about,
            unset: "",
            default: || Value::Unset,
            check: |_| Ok(()),
            field: None,
        }
    }

    /// Sets the default value.
    const fn default(self, default: fn() -> Value) -> Key {
        Key { default, ..self }
    }

    /// Describes a default that is not a fixed value.
    const fn unset(self, unset: &'static str) -> Key {
        Key { unset, ..self }
    }

    /// Adds validation beyond the shape. The error continues a sentence that starts with the
    /// setting's name.
    const fn check(self, check: fn(&Value) -> Result<(), String>) -> Key {
        Key { check, ..self }
    }

    /// Binds the setting to a field of [`Config`], which also supplies its default. New settings
    /// cannot use this: another field would break programs that construct a `Config`.
    const fn in_config(self, set: SetField, get: GetField) -> Key {
        Key {
            field: Some((set, get)),
            ..self
        }
    }

    pub(super) fn is_in_config(&self) -> bool {
        self.field.is_some()
    }

    /// Checks the value, and sets it in `config` if that has a field for it; the error says why it
    /// is invalid.
    pub fn set(&self, config: &mut Config, value: &Value) -> Result<(), String> {
        if !self.shape.has_type_of(value) {
            return Err(WRONG_KIND.into());
        }
        (self.check)(value)?;
        self.field.map_or(Ok(()), |(set, _)| set(config, value))
    }

    /// The value in `config`, or the default if that has no field for it.
    pub fn value(&self, config: &Config) -> Value {
        self.field.map_or_else(self.default, |(_, get)| get(config))
    }

    /// The value in `config`, formatted for users.
    pub fn shown(&self, config: &Config) -> String {
        self.format(self.value(config))
    }

    /// Formats a value for users.
    pub fn format(&self, value: Value) -> String {
        match value {
            Value::Unset => self.unset.to_owned(),
            value => value.to_string(),
        }
    }
}

/// Aliases from settings files of the Python package `ipfs_kit_py`: (alias, name).
pub(crate) const SPELLINGS: &[(&str, &str)] = &[
    ("resources.max_storage", "storage.max"),
    ("timeouts.gateway", "gateway.timeout"),
];

/// Finds a setting by its name or alias.
pub fn find(name: &str) -> Option<&'static Key> {
    position(name).map(|index| &KEYS[index])
}

/// The index in [`KEYS`] of the setting with this name or alias.
pub(super) fn position(name: &str) -> Option<usize> {
    let name = SPELLINGS
        .iter()
        .find(|(alias, _)| *alias == name)
        .map_or(name, |(_, name)| name);
    KEYS.iter().position(|key| key.name == name)
}

/// The similarity, from 0 to 1, above which a known name is suggested for an unknown one.
pub(super) const MIN_SIMILARITY: f64 = 0.6;

/// Whether `name` is the first level of some settings, such as `cluster`.
pub(super) fn is_group(name: &str) -> bool {
    KEYS.iter().any(|key| {
        key.name
            .split_once('.')
            .is_some_and(|(group, _)| group == name)
    })
}

/// Suggests the most similar name for an unknown one. Case, spaces and invisible characters do not
/// count.
pub fn nearest(name: &str) -> Option<&'static str> {
    let visible = name.chars().filter(char::is_ascii_graphic);
    let name = &String::from_iter(visible).to_ascii_lowercase();
    let last = |name: &str| name.rsplit('.').next().unwrap_or_default().to_owned();
    let score = |known: &str| {
        let whole = strsim::normalized_damerau_levenshtein(known, name);
        // The right last segment in the wrong group scores slightly lower.
        whole.max(0.9 * strsim::normalized_damerau_levenshtein(&last(known), &last(name)))
    };

    let (similarity, best) = KEYS
        .iter()
        .map(|key| key.name)
        .chain(SPELLINGS.iter().map(|(alias, _)| *alias))
        .chain([super::plugins::KEY])
        .map(|known| (score(known), known))
        .max_by(|a, b| a.0.total_cmp(&b.0))?;
    (similarity > MIN_SIMILARITY).then_some(best)
}

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600 * SECOND_MS;

const SUBJECTS: &[&[Key]] = &[
    access::KEYS,
    gateway::KEYS,
    swarm::KEYS,
    network::KEYS,
    retrieval::KEYS,
    names::KEYS,
    storage::KEYS,
    pins::KEYS,
    import::KEYS,
    cluster::KEYS,
    tasks::KEYS,
    metadata::KEYS,
    serving::KEYS,
];

/// The total number of settings.
const COUNT: usize = {
    let mut count = 0;
    let mut subjects = SUBJECTS;
    while let [keys, rest @ ..] = subjects {
        count += keys.len();
        subjects = rest;
    }
    count
};

/// All settings, in the order in which they are written and applied. A setting that resets others,
/// such as `import.profile`, comes before them.
pub const KEYS: &[Key] = &{
    let mut all = [const { Key::new("", "", Shape::Flag, "") }; COUNT];
    let mut next = 0;
    let mut subjects = SUBJECTS;

    while let &[mut keys, ref later @ ..] = subjects {
        while let [key, rest @ ..] = keys {
            all[next] = Key { ..*key };
            next += 1;
            keys = rest;
        }
        subjects = later;
    }
    all
};

#[cfg(test)]
mod tests;
