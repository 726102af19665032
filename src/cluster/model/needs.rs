//! Sans-IO: placement constraints of tasks (labels, cores, memory), and the features that members
//! advertise.
//!
//! Both use fields that 0.1.0 has: needs are a task parameter, features are entries in a member's
//! list of task kinds.

use std::{collections::BTreeMap, fmt, str::FromStr};

use super::{
    bundle::ONE_PYTHON,
    handlers::{self, ANY_AUTHOR, AUTHOR},
};

/// The parameter with a task's needs: words such as `gpu` or `memory=8589934592`, with spaces
/// between them.
pub const NEEDS: &str = "ipfs-kit.needs";
/// The first character of a feature among a member's kinds. No kind of a task begins with it.
pub const FEATURE: char = '#';
/// The maximum number of needs of a task.
const MAX_NEEDS: usize = 16;
const MAX_NAME_BYTES: usize = 64;

/// Something that a machine has, with a number if it can be counted: a GPU, 8 cores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    name: String,
    number: Option<u64>,
}

impl Feature {
    /// A feature that is counted.
    pub fn counted(name: &str, number: u64) -> Self {
        Feature {
            name: name.into(),
            number: Some(number),
        }
    }

    /// Whether a member with these kinds has this feature, in at least this amount.
    fn is_met_by(&self, kinds: &[String]) -> bool {
        if self.name.starts_with(AUTHOR) && handlers::has(kinds, ANY_AUTHOR) {
            return true;
        }

        kinds
            .iter()
            .filter_map(|kind| kind.strip_prefix(FEATURE))
            .filter(|offered| offered.starts_with(&self.name))
            .filter_map(|offered| offered.parse::<Feature>().ok())
            .any(|offered| {
                offered.name == self.name && offered.number.unwrap_or(1) >= self.number.unwrap_or(0)
            })
    }
}

impl FromStr for Feature {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, number) = match text.split_once('=') {
            Some((name, number)) => (name, Some(number.parse::<u64>())),
            None => (text, None),
        };
        let allowed =
            |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.');

        match number.transpose() {
            Ok(number)
                if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(allowed) =>
            {
                Ok(Feature {
                    name: name.into(),
                    number,
                })
            }
            _ => Err(format!(
                "invalid label `{text}`: expected NAME or NAME=NUMBER, where NAME consists of \
                 lower-case letters, digits, `-`, `_` and `.`"
            )),
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            Some(number) => write!(f, "{}={number}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// A task's requirements for its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs(Vec<Feature>);

impl Needs {
    /// Reads the needs from a task's parameters.
    ///
    /// # Errors
    /// Says which need is malformed, or that there are too many.
    pub fn of(params: &BTreeMap<String, String>) -> Result<Self, String> {
        let Some(text) = params.get(NEEDS) else {
            return Ok(Self::default());
        };

        let needs = text
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<Vec<_>, _>>()?;
        match needs.len() {
            0..=MAX_NEEDS => Ok(Needs(needs)),
            count => Err(format!(
                "found {count} needs, but at most {MAX_NEEDS} are allowed"
            )),
        }
    }

    /// The needs that have a number, which a task reserves.
    pub fn amounts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0
            .iter()
            .filter_map(|need| Some((need.name.as_str(), need.number?)))
    }

    /// Whether any machine will do.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a member with these kinds and features meets all needs.
    pub fn are_met_by(&self, kinds: &[String]) -> bool {
        self.0.iter().all(|need| self.is_met(need, kinds))
    }

    /// Whether a member meets one need. A bundle has libraries for several Pythons, and any one of
    /// them meets the needs for all.
    fn is_met(&self, need: &Feature, kinds: &[String]) -> bool {
        let is_python = |need: &Feature| need.name.starts_with(ONE_PYTHON);
        need.is_met_by(kinds)
            || (is_python(need)
                && self
                    .0
                    .iter()
                    .any(|other| is_python(other) && other.is_met_by(kinds)))
    }

    /// The requirements that a member with these kinds and features misses, for users; empty when
    /// it has everything.
    pub fn missing(&self, kinds: &[String]) -> String {
        let missing = self
            .0
            .iter()
            .filter(|need| !self.is_met(need, kinds))
            .map(ToString::to_string);
        missing.collect::<Vec<_>>().join(" and ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(text: &str) -> Result<Needs, String> {
        Needs::of(&[(NEEDS.to_owned(), text.to_owned())].into())
    }

    #[test]
    fn a_member_needs_all_features_and_enough_of_them() {
        let member = ["noop", "#gpu", "#cores=8", "#disks=2"].map(str::to_owned);
        for (text, missing) in [
            ("", ""),
            ("gpu cores=8", ""),
            ("gpu=1  cores", ""),
            ("gpu=2 cores=9 disks=2 tpu", "gpu=2 and cores=9 and tpu"),
            ("noop", "noop"),
        ] {
            let needs = needs(text).unwrap();
            assert_eq!(needs.missing(&member), missing, "{text}");
            assert_eq!(needs.are_met_by(&member), missing.is_empty());
        }
        assert!(Needs::of(&BTreeMap::new()).unwrap().is_empty());
    }

    #[test]
    fn malformed_needs_are_named() {
        for wrong in ["GPU", "cores=", "cores=-1", "=1", "cores=8GiB", "a=1=2"] {
            assert!(needs(wrong).unwrap_err().contains(wrong));
        }
        assert!(needs(&"a ".repeat(17)).unwrap_err().contains("17 needs"));
    }
}
