//! Sans-IO: how users name a version: `NAME`, `NAME@3`, `NAME@ALIAS` or `NAME@ID`.

use std::{fmt, str::FromStr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::cid;

use super::{RegistryError, Result};

const MAX_NAME_BYTES: usize = 128;
/// Aliases are shorter than any id, so the length of a selector tells them apart.
const MAX_ALIAS_BYTES: usize = 40;

/// Datasets and models, which have separate names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RegistryKind")]
pub enum Collection {
    Dataset,
    Model,
}

impl Collection {
    pub const ALL: [Collection; 2] = [Collection::Dataset, Collection::Model];
    pub const NAMES: &[&str] = &["dataset", "model"];

    pub fn name(self) -> &'static str {
        Collection::NAMES[self as usize]
    }
}

impl fmt::Display for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Collection {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Self> {
        let found = Collection::ALL
            .into_iter()
            .find(|collection| collection.name() == text);
        found.ok_or_else(|| {
            RegistryError::Invalid("invalid kind: expected `dataset` or `model`".into())
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    pub(super) name: String,
    pub(super) selector: Selector,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selector {
    Latest,
    Number(u32),
    Alias(String),
    Id(String),
}

impl Reference {
    pub(super) fn latest(name: &str) -> Result<Self> {
        Ok(Reference {
            name: check_name(name)?,
            selector: Selector::Latest,
        })
    }

    /// Parses a reference. Also accepts the prefixed form `model:NAME@3` that replies use.
    pub fn parse_in(collection: Collection, text: &str) -> Result<Self> {
        text.strip_prefix(&format!("{collection}:"))
            .unwrap_or(text)
            .parse()
    }
}

impl FromStr for Reference {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Self> {
        let (name, selector) = text.split_once('@').unwrap_or((text, "latest"));
        Ok(Reference {
            selector: selector.parse()?,
            name: check_name(name)?,
        })
    }
}

impl FromStr for Selector {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match text.parse() {
            Ok(number) => Selector::Number(number),
            Err(_) if text == "latest" => Selector::Latest,
            Err(_) if text.len() > MAX_ALIAS_BYTES => Selector::Id(cid::parse(text)?.to_string()),
            Err(_) => Selector::Alias(check_alias(text)?),
        })
    }
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Validates a name. Valid names are safe in queries, in terminals and as file names.
pub fn check_name(name: &str) -> Result<String> {
    if name.len() <= MAX_NAME_BYTES && name.split('/').all(is_word) {
        return Ok(name.into());
    }
    Err(RegistryError::Invalid(format!(
        "invalid name {name:?}: expected up to {MAX_NAME_BYTES} characters of a-z, A-Z, 0-9, `.`, \
         `_` and `-`, as in `iris` or `acme/resnet-50`; a version is written `iris@3`"
    )))
}

pub fn check_alias(alias: &str) -> Result<String> {
    let is_reserved = alias == "latest" || alias.bytes().all(|byte| byte.is_ascii_digit());
    if alias.len() <= MAX_ALIAS_BYTES && is_word(alias) && !is_reserved {
        return Ok(alias.into());
    }
    Err(RegistryError::Invalid(format!(
        "invalid alias {alias:?}: expected up to {MAX_ALIAS_BYTES} characters of a-z, A-Z, 0-9, \
         `.`, `_` and `-`, other than a number or `latest`"
    )))
}
