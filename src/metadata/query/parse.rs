//! Sans-IO: reads a condition.
//!
//! `or` binds weakest, then `and`, which may be left out, then `not`. A comparison is
//! `FIELD OPERATOR VALUE` without spaces; a value alone is searched in all texts. Names and values
//! with spaces, parentheses or operators need quotes. A whole query may also be a list of filters
//! as pyarrow and `ipfs_kit_py` take them: `[("size", "<", 10)]`.

use std::collections::BTreeSet;

use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use unicode_normalization::UnicodeNormalization;

use ipfs_kit_base::{PeerId, cid, id_text};

use super::{Condition, Field, MetadataError, Number, Operator, as_v1, words};
use crate::names::{PROPERTY, Part};

/// The longest query, in bytes.
const MAX_BYTES: usize = 4096;
/// Deepest nesting of parentheses and `not`.
const MAX_DEPTH: usize = 32;

/// The spellings of the operators, each before its own prefixes. `None` means "not equal".
const OPERATORS: [(&str, Option<Operator>); 11] = [
    ("===", Some(Operator::Equal)),
    ("==", Some(Operator::Equal)),
    ("!==", None),
    ("<>", None),
    ("!=", None),
    ("<=", Some(Operator::LessOrEqual)),
    (">=", Some(Operator::GreaterOrEqual)),
    ("=", Some(Operator::Equal)),
    ("~", Some(Operator::Words)),
    ("<", Some(Operator::Less)),
    (">", Some(Operator::Greater)),
];

/// A recursive descent parser.
struct Parser<'a> {
    text: &'a str,
    /// The byte offset of the next token.
    at: usize,
    now_ms: u64,
    depth: usize,
}

/// Reads a whole query.
pub(super) fn condition(text: &str, now_ms: u64) -> Result<Condition, MetadataError> {
    let mut parser = Parser {
        text,
        at: 0,
        now_ms,
        depth: 0,
    };
    if text.len() > MAX_BYTES {
        return Err(parser.error(format!(
            "the query has {} bytes, at most {MAX_BYTES} are allowed",
            text.len()
        )));
    }

    if parser
        .rest()
        .strip_prefix('[')
        .is_some_and(|list| list.trim_start().starts_with(['(', '[']))
    {
        return parser.filters();
    }

    let condition = parser.any()?;
    if !parser.rest().is_empty() {
        return Err(parser.error("a ')' without its '('"));
    }
    Ok(condition)
}

impl<'a> Parser<'a> {
    fn error(&self, reason: impl Into<String>) -> MetadataError {
        MetadataError::Query {
            at: self.text[..self.at].chars().count() + 1,
            reason: reason.into(),
        }
    }

    /// Skips whitespace, and returns the unread text.
    fn rest(&mut self) -> &'a str {
        let rest = self.text[self.at..].trim_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    /// Consumes `word` if it is next, ignoring case. A keyword must not be the start of a longer
    /// word.
    fn take(&mut self, word: &str) -> bool {
        let Some((start, after)) = self.rest().split_at_checked(word.len()) else {
            return false;
        };

        let alone = !word.starts_with(char::is_alphabetic)
            || after.is_empty()
            || after.starts_with(ends_value);
        let found = alone && start.eq_ignore_ascii_case(word);
        if found {
            self.at += word.len();
        }
        found
    }

    /// Parses conditions that are joined by `or`.
    fn any(&mut self) -> Result<Condition, MetadataError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(self.error(format!("nested more than {MAX_DEPTH} levels deep")));
        }

        let mut any = vec![self.all()?];
        while self.take("or") {
            any.push(self.all()?);
        }

        // An empty part would match every record.
        if any.contains(&Condition::All(Vec::new())) {
            if any.len() > 1 {
                return Err(self.error("'or' needs a condition on both sides"));
            }
            if self.depth > 1 {
                return Err(self.error("the parentheses are empty"));
            }
        }

        self.depth -= 1;
        Ok(if any.len() == 1 {
            any.remove(0)
        } else {
            Condition::Any(any)
        })
    }

    /// Parses conditions that are joined by `and` or by spaces.
    fn all(&mut self) -> Result<Condition, MetadataError> {
        let mut all = Vec::new();
        loop {
            let rest = self.rest();
            if rest.is_empty() || rest.starts_with(')') {
                break;
            }

            let before = self.at;
            if self.take("or") {
                self.at = before;
                break;
            }

            let joined = self.take("and");
            if joined && (all.is_empty() || self.rest().is_empty()) {
                return Err(self.error("'and' needs a condition on both sides"));
            }
            all.push(self.one()?);
        }

        Ok(if all.len() == 1 {
            all.remove(0)
        } else {
            Condition::All(all)
        })
    }

    /// Parses a negation, a condition in parentheses, or a comparison.
    fn one(&mut self) -> Result<Condition, MetadataError> {
        if self.take("not") {
            self.depth += 1;
            if self.depth > MAX_DEPTH || self.rest().is_empty() {
                return Err(self.error("'not' needs a condition"));
            }
            let condition = self.one()?;
            self.depth -= 1;
            return Ok(Condition::Not(Box::new(condition)));
        }

        if self.take("(") {
            let inner = self.any()?;
            return if self.take(")") {
                Ok(inner)
            } else {
                Err(self.error("a ')' is missing"))
            };
        }

        self.compare()
    }

    /// Reads `[(name, operator, value), …]`, all of which must hold.
    fn filters(&mut self) -> Result<Condition, MetadataError> {
        const FORM: &str = r#"expected a list of filters such as [("type", "==", "text/plain"), ("size", "<", 1000)]"#;

        let mut all = Vec::new();
        self.take("[");
        while self.take("(") || self.take("[") {
            let name = self.item()?;
            let sign = self.item()?;
            let (_, operator) = OPERATORS
                .iter()
                .find(|(known, _)| *known == sign)
                .ok_or_else(|| self.error(FORM))?;
            let value = self.item()?;
            all.push(self.comparison(&name, *operator, &value)?);
            if !self.take(")") && !self.take("]") {
                return Err(self.error(FORM));
            }
            self.take(",");
        }

        if self.take("]") && self.rest().is_empty() {
            Ok(Condition::All(all))
        } else {
            Err(self.error(FORM))
        }
    }

    /// Parses one item of a filter, and the comma after it.
    fn item(&mut self) -> Result<String, MetadataError> {
        self.rest();
        let item = self.value(|c| ends_value(c) || c == ',' || c == ']')?;
        self.take(",");
        Ok(item)
    }

    /// Parses `FIELD OPERATOR VALUE`, or a value alone.
    fn compare(&mut self) -> Result<Condition, MetadataError> {
        let rest = self.rest();
        let (name, after) = quoted(rest).unwrap_or_else(|| {
            let bare = rest.strip_prefix(PROPERTY).unwrap_or(rest);
            let after = bare.trim_start_matches(|c: char| c.is_alphanumeric() || "_-.".contains(c));
            rest.split_at(rest.len() - after.len())
        });

        let Some((sign, operator)) = OPERATORS.iter().find(|(sign, _)| after.starts_with(sign))
        else {
            let text = self.value(ends_value)?;
            return self.comparison("text", Some(Operator::Words), &text);
        };
        if name.is_empty() {
            return Err(self.error("write a comparison without spaces, as in size>10"));
        }

        self.at = self.text.len() - after.len() + sign.len();
        let start = self.at;
        let value = self.value(ends_value)?;

        // Errors point at the value.
        let end = std::mem::replace(&mut self.at, start);
        let condition = self.comparison(name, *operator, &value)?;
        self.at = end;
        Ok(condition)
    }

    /// The condition on every field that `name` may mean. An `operator` of `None` means `!=`.
    fn comparison(
        &self,
        name: &str,
        operator: Option<Operator>,
        value: &str,
    ) -> Result<Condition, MetadataError> {
        let mut any = Vec::new();
        let mut error = None;
        for field in fields(&name.to_lowercase(), value) {
            for value in spellings(value, operator) {
                match self.of_field(field.clone(), operator.unwrap_or(Operator::Equal), value) {
                    Ok(condition) => any.push(condition),
                    Err(why) => error = error.or(Some(why)),
                }
            }
        }

        let condition = match (any.len(), error) {
            (0, Some(error)) => return Err(error),
            (1, _) => any.remove(0),
            _ => Condition::Any(any),
        };
        Ok(if operator.is_some() {
            condition
        } else {
            Condition::Not(Box::new(condition))
        })
    }

    /// The comparison of one field, with the value normalised and checked for that field.
    fn of_field(
        &self,
        field: Field,
        operator: Operator,
        text: String,
    ) -> Result<Condition, MetadataError> {
        if operator == Operator::Words {
            if words(&text).next().is_none() {
                return Err(self.error(format!("'{text}' has no word to search for")));
            }
            return Ok(Condition::Compare {
                field,
                operator,
                text,
                number: None,
            });
        }

        let text = match (&field, text) {
            (Field::Cid, text) => {
                let cid =
                    cid::parse(&text).map_err(|_| self.error(format!("'{text}' is not a CID")))?;
                as_v1(&cid).to_string()
            }
            (Field::Author, text) => text,
            (_, text) => text.to_lowercase(),
        };

        let is_ordering = operator != Operator::Equal;
        // With `=`, a property's decimals are compared as text: version 1.10 is not 1.1.
        let is_spelling = !is_ordering && matches!(field, Field::Property(_)) && text.contains('.');
        let number = self.number(&field, &text).filter(|_| !is_spelling);
        // An exponent is read only where a number is needed: after `=`, 12e3 may be a code.
        let number = number
            .or_else(|| Number::parse(&text, 1).filter(|_| is_ordering && field != Field::Time));

        let is_day =
            matches!(field, Field::Property(_)) && text.len() == 10 && super::day(&text).is_some();
        if number.is_none()
            && !is_day
            && (is_ordering || field == Field::Size || field == Field::Time)
        {
            return Err(self.error(match field {
                Field::Time => {
                    "expected a time such as 2026-12-31 or 2026-12-31T10:00:00Z, or an age such \
                     as 12h or 7d"
                }
                Field::Property(_) => {
                    "a number is needed, such as 100 or 10MiB, or a date such as 2026-12-31"
                }
                _ => "a number is needed, such as 100 or 10MiB",
            }));
        }
        if field == Field::Time && !is_ordering {
            return Err(self.error("times are compared by <, <=, > and >="));
        }

        Ok(Condition::Compare {
            field,
            operator,
            text,
            number,
        })
    }

    /// Parses a value in quotes, or up to the next character for which `ends_value` is true.
    fn value(&mut self, ends_value: fn(char) -> bool) -> Result<String, MetadataError> {
        let rest = &self.text[self.at..];
        let (value, after) = match (quoted(rest), rest.find(ends_value).unwrap_or(rest.len())) {
            (Some(found), _) => found,
            (None, 0) => return Err(self.error("a value is missing")),
            (None, _) if rest.starts_with('"') => {
                return Err(self.error("a closing '\"' is missing"));
            }
            (None, end) => rest.split_at(end),
        };
        self.at = self.text.len() - after.len();
        Ok(value.to_owned())
    }

    /// Reads a number with an optional size unit or, for `time`, a date or an age, which becomes
    /// milliseconds since 1970.
    fn number(&self, field: &Field, text: &str) -> Option<Number> {
        let digits = text
            .find(|c: char| !c.is_ascii_digit() && !"-.".contains(c))
            .unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);

        if *field != Field::Time {
            let factor = match unit {
                "" | "b" => 1,
                "k" | "kib" => 1 << 10,
                "m" | "mib" => 1 << 20,
                "g" | "gib" => 1 << 30,
                "t" | "tib" => 1i64 << 40,
                _ => return None,
            };
            return Number::parse(number, factor);
        }

        let seconds = match unit {
            "s" => 1,
            "m" | "min" => 60,
            "h" => 3_600,
            "d" => 86_400,
            "w" => 604_800,
            _ => {
                let text = text.to_uppercase();
                // A day alone is its midnight.
                let in_utc = || {
                    TimeZone::UTC
                        .to_timestamp(text.parse::<DateTime>().ok()?)
                        .ok()
                };
                let at = text.parse::<Timestamp>().ok().or_else(in_utc)?;
                return Some(at.as_millisecond().into());
            }
        };

        let ago = number
            .parse::<i64>()
            .ok()?
            .checked_mul(seconds)?
            .checked_mul(1_000)?;
        i64::try_from(self.now_ms)
            .ok()?
            .checked_sub(ago)
            .map(Number::from)
    }
}

/// Splits a text that begins with a quote into the quoted part and the rest.
fn quoted(text: &str) -> Option<(&str, &str)> {
    const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
    QUOTES.into_iter().find_map(|(open, close)| {
        let inner = text.strip_prefix(open)?;
        let mut splits = inner
            .match_indices(close)
            .map(|(at, mark)| (&inner[..at], &inner[at + mark.len()..]));
        // Within a word, a single quote is an apostrophe.
        splits.find(|(_, after)| open == '"' || !after.starts_with(char::is_alphanumeric))
    })
}

/// The fields that a name in lower case may mean. Another tool's name for a field may be that of a
/// property too.
fn fields(name: &str, value: &str) -> Vec<Field> {
    let property = Field::Property(name.strip_prefix(PROPERTY).unwrap_or(name).to_owned());
    let field = match Part::named(name).or_else(|| Part::aliased(name)) {
        _ if name == "text" => Field::Text,
        // An import stores an author that is a person as the creator, or as a property.
        Some(Part::Author) if id_text::decode::<PeerId>(value).is_err() => {
            return vec![Field::Author, Field::Creator, property];
        }
        Some(Part::Author) => Field::Author,
        Some(Part::Cid) => Field::Cid,
        Some(Part::Name) => Field::Name,
        Some(Part::Title) => Field::Title,
        Some(Part::Description) => Field::Description,
        Some(Part::Creator) => Field::Creator,
        Some(Part::Type) => Field::Type,
        Some(Part::Size) => Field::Size,
        Some(Part::Tags) => Field::Tag,
        Some(Part::Time) => Field::Time,
        Some(Part::DerivedFrom | Part::Locations) | None => return vec![property],
    };

    // A record has `tags`, and a condition is about one `tag`.
    let is_alias = if field == Field::Tag {
        name == "tags"
    } else {
        Part::aliased(name).is_some()
    };
    if is_alias {
        vec![field, property]
    } else {
        vec![field]
    }
}

/// A text as given, with composed accents as keyboards type them, and with separate ones as macOS
/// names files.
fn spellings(text: &str, operator: Option<Operator>) -> BTreeSet<String> {
    // A separate accent would split a word, and its parts would match other words.
    if matches!(operator, Some(Operator::Words)) {
        return [text.to_owned()].into();
    }
    [text.to_owned(), text.nfc().collect(), text.nfd().collect()].into()
}

fn ends_value(c: char) -> bool {
    c.is_whitespace() || c == '(' || c == ')'
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;

    #[test]
    fn operators_bind_in_their_order() {
        let read = |text| condition(text, 0).unwrap();
        assert_eq!(read("a or b c"), read("a or (b and c)"));
        assert_eq!(read("not a b"), read("(not a) and b"));
        assert_eq!(read("tag!=x"), read("not tag=x"));
        assert_eq!(read(""), Condition::All(Vec::new()));
        assert_eq!(read("tag=\"A b\""), read("TAG=\"a B\""));
        assert_eq!(
            read("order"),
            read("\"order\""),
            "a word that begins with an operator"
        );
    }

    #[test]
    fn numbers_have_units_and_times_count_back() {
        let number = |text: &str| match condition(text, 10 * DAY).unwrap() {
            Condition::Compare { number, .. } => number.unwrap().floor,
            other => panic!("{other:?}"),
        };

        assert_eq!(number("size>10MiB"), 10 << 20);
        assert_eq!(number("size>1.5k"), 1_536);
        assert_eq!(number("pages>=7"), 7);
        assert_eq!(number("time>7d"), 3 * DAY as i64);
        assert_eq!(number("time<1970-01-03"), 2 * DAY as i64);
        for time in [
            "1970-01-03T00:00:01Z",
            "1970-01-03T00:00:01",
            "\"1970-01-03 00:00:01\"",
        ] {
            assert_eq!(
                number(&format!("time<{time}")),
                2 * DAY as i64 + 1_000,
                "{time}"
            );
        }
    }

    #[test]
    fn errors_name_the_place() {
        for (text, at, why) in [
            ("(a", 3, "')' is missing"),
            ("a)", 2, "without its '('"),
            ("ü tag=", 7, "value is missing"),
            ("\u{62f}=\"", 3, "closing"),
            ("size>big", 6, "number is needed"),
            ("time=2026-01-01", 6, "compared by"),
            ("time>soon", 6, "2026-12-31"),
            ("tag=\"a", 5, "closing"),
            ("a and", 6, "both sides"),
            ("not", 4, "needs a condition"),
        ] {
            match condition(text, 0) {
                Err(MetadataError::Query { at: found, reason }) => {
                    assert!(
                        found == at && reason.contains(why),
                        "{text}: {found}: {reason}"
                    );
                }
                other => panic!("{text}: {other:?}"),
            }
        }

        assert!(
            condition(&"(".repeat(1_000), 0).is_err()
                && condition(&"not ".repeat(1_000), 0).is_err()
        );
        assert!(condition(&"a ".repeat(3_000), 0).is_err());
    }
}
