//! Sans-IO: the numbers that conditions compare. Decimals are stored as texts, so that they keep
//! their spelling.

use crate::Property;

/// A whole or decimal number. The index has only its floor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Number {
    /// The number, rounded down.
    pub floor: i64,
    /// The fractional part, in units of 2^-64.
    fraction: u64,
}

impl From<i64> for Number {
    fn from(floor: i64) -> Self {
        Number { floor, fraction: 0 }
    }
}

impl Number {
    /// `factor` times the number in `text`. Texts such as `+4930` and `0041` are codes, not
    /// numbers.
    pub(super) fn parse(text: &str, factor: i64) -> Option<Number> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let has_leading_zero = matches!(unsigned.as_bytes(), [b'0', b'0'..=b'9', ..]);
        if has_leading_zero || !unsigned.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }

        if let Ok(whole) = text.parse::<i64>() {
            return whole.checked_mul(factor).map(Number::from);
        }

        let value = text.parse::<f64>().ok()? * factor as f64;
        let floor = value.floor() as i64;
        let fraction = ((value - value.floor()) * u64::MAX as f64) as u64;
        (value.abs() < i64::MAX as f64).then_some(Number { floor, fraction })
    }

    pub(crate) fn of(property: &Property) -> Option<Number> {
        match property {
            Property::Number(number) => Some((*number).into()),
            Property::Text(text) => Number::parse(text, 1),
            Property::Flag(_) => None,
        }
    }
}
