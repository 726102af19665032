//! Sans-IO: the small values that travel with a task: its arguments, and what it returns.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};
use serde_json::value::RawValue;

/// The largest value, in bytes of JSON.
pub const MAX_VALUE_BYTES: usize = 16 * 1024;

/// A JSON value of at most 16 KiB, on one line. It stays text, so numbers keep all their digits.
///
/// In JSON it is the value itself, and in CBOR its text.
#[derive(Clone, Debug)]
pub struct TaskValue(Box<RawValue>);

/// Why something cannot be the arguments or the value of a task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    /// It is over the limit.
    #[error("over {} KiB of JSON; pass larger data as content", MAX_VALUE_BYTES >> 10)]
    TooLarge,
    /// It is no JSON, or not of the expected type.
    #[error("{0}")]
    Invalid(String),
}

impl From<serde_json::Error> for ValueError {
    fn from(error: serde_json::Error) -> Self {
        ValueError::Invalid(error.to_string())
    }
}

impl TaskValue {
    /// Encodes a value.
    ///
    /// # Errors
    /// For a value that is too large, or has no form in JSON.
    pub fn of(value: &impl Serialize) -> Result<Self, ValueError> {
        serde_json::to_string(value)?.parse()
    }

    /// Decodes the value.
    ///
    /// # Errors
    /// For a value of another type.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, ValueError> {
        Ok(serde_json::from_str(self.as_str())?)
    }

    /// Its JSON.
    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// The size of a value that may be absent.
    pub fn bytes_of(value: &Option<TaskValue>) -> usize {
        value.as_ref().map_or(0, |value| value.as_str().len())
    }
}

impl FromStr for TaskValue {
    type Err = ValueError;

    fn from_str(json: &str) -> Result<Self, ValueError> {
        if json.len() > MAX_VALUE_BYTES {
            return Err(ValueError::TooLarge);
        }
        // Unlike a raw value, this refuses what other readers cannot take, such as deep nesting.
        serde_json::from_str::<serde_json::Value>(json)?;

        // Valid JSON breaks lines only between its tokens.
        let line = json.split(['\n', '\r']).map(str::trim_ascii).collect();
        Ok(TaskValue(RawValue::from_string(line)?))
    }
}

impl fmt::Display for TaskValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl PartialEq for TaskValue {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for TaskValue {}

impl Serialize for TaskValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match to.is_human_readable() {
            true => self.0.serialize(to),
            false => to.serialize_str(self.as_str()),
        }
    }
}

impl<'de> Deserialize<'de> for TaskValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let parsed = match from.is_human_readable() {
            true => Box::<RawValue>::deserialize(from)?.get().parse(),
            false => String::deserialize(from)?.parse(),
        };
        parsed.map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::cbor;

    use super::*;

    #[test]
    fn a_value_keeps_its_digits_and_its_order_on_one_line() {
        let written =
            "{\r\n  \"z\": [1.0,\n\t123456789012345678901234567890],\n \"a\": \" é\\n \"\n}\n";
        let line = r#"{"z": [1.0,123456789012345678901234567890],"a": " é\n "}"#;
        let value: TaskValue = written.parse().unwrap();
        assert_eq!(value.as_str(), line);

        assert_eq!(serde_json::to_string(&value).unwrap(), line);
        assert_eq!(serde_json::from_str::<TaskValue>(written).unwrap(), value);
        assert_eq!(cbor::to_vec(&value), cbor::to_vec(&line));
        let decoded: TaskValue = cbor::from_slice(&cbor::to_vec(&value), 1024).unwrap();
        assert_eq!(decoded, value);
    }

    #[test]
    fn what_is_too_large_or_no_json_is_refused() {
        let text = |bytes| TaskValue::of(&"x".repeat(bytes - 2));
        assert!(text(MAX_VALUE_BYTES).is_ok());
        assert_eq!(text(MAX_VALUE_BYTES + 1), Err(ValueError::TooLarge));

        let deep = "[".repeat(200) + &"]".repeat(200);
        for json in ["", "1\n2", "\"a\nb\"", "NaN", "{'a': 1}", &deep] {
            let parsed = json.parse::<TaskValue>();
            assert!(matches!(parsed, Err(ValueError::Invalid(_))), "{json}");
            assert!(cbor::from_slice::<TaskValue>(&cbor::to_vec(&json), 1024).is_err());
        }
    }
}
