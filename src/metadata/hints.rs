//! Hints for a valid query that finds nothing, where it probably does not mean what the user
//! intended.

use super::{
    MetadataError, Order, Query, Record,
    names::{PARTS, PROPERTY, Part},
    query::{self, Condition, Field, Number, Operator},
    store::Store,
};

/// Most comparisons of a query that are examined; each may cost a look into the index.
const MAX_EXAMINED: usize = 8;

/// The likely reasons why no record matches `condition`, one sentence each.
pub(crate) fn for_empty_result(
    store: &Store,
    condition: &Condition,
) -> Result<Vec<String>, MetadataError> {
    let mut hints = Vec::new();
    let mut waiting = vec![condition];
    let mut examined = 0;

    while examined < MAX_EXAMINED
        && let Some(condition) = waiting.pop()
    {
        match condition {
            Condition::All(parts) | Condition::Any(parts) => waiting.extend(parts.iter().rev()),
            Condition::Not(_) => {}
            Condition::Compare {
                field,
                operator,
                text,
                number,
            } => {
                examined += 1;
                let hint = match field {
                    _ if *operator == Operator::Equal && text.starts_with(['<', '>', '~', '!']) => {
                        Some(format!(
                            "'{text}' was taken as the value; the operators are = != ~ < <= > >="
                        ))
                    }
                    Field::Property(name) => {
                        about_property(store, name, *operator, text, number.is_some())?
                    }
                    _ => about_field(store, field, *operator, text)?,
                };
                hints.extend(hint.filter(|hint| !hints.contains(hint)));
            }
        }
    }

    Ok(hints)
}

/// The newest record that matches one comparison.
fn newest(
    store: &Store,
    field: &Field,
    operator: Operator,
    text: &str,
) -> Result<Option<Record>, MetadataError> {
    let condition = Condition::Compare {
        field: field.clone(),
        operator,
        text: text.into(),
        number: None,
    };
    let query = Query {
        condition,
        order: Order::Newest,
        limit: 1,
    };

    let entry = store.find(&query)?.entries.pop();
    Ok(entry.and_then(|entry| entry.record))
}

/// The hint for a comparison on a built-in field.
fn about_field(
    store: &Store,
    field: &Field,
    operator: Operator,
    text: &str,
) -> Result<Option<String>, MetadataError> {
    let is_sql = ["like", "in", "is", "contains", "between"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text));

    let hint = match (field, operator) {
        (Field::Time, _) => {
            let property = Field::Property("time".into());
            if newest(store, &property, Operator::Equal, "*")?.is_none() {
                return Ok(None);
            }
            format!(
                "'time' is when a record was written; the property of that name is {PROPERTY}time"
            )
        }
        (Field::Text, Operator::Words) if is_sql || text.contains([':', '=', '<', '>']) => {
            format!(
                "'{text}' was searched for as words; a comparison is FIELD=VALUE, or FIELD~WORDS"
            )
        }
        (_, Operator::Words) if text.trim_end_matches('*').contains('*') => {
            "in a word search, * works only at the end; with = it works anywhere: name=*port*"
                .into()
        }
        (Field::Size, _) | (_, Operator::Words) | (Field::Cid | Field::Author, Operator::Equal) => {
            return Ok(None);
        }
        (Field::Tag | Field::Type, Operator::Equal) if text.contains([',', '|', '[', '&']) => {
            format!("'{text}' is one value; for several, write 'tag=a tag=b' or 'tag=a or tag=b'")
        }
        (_, Operator::Equal) if text.contains(['%', '?']) => "the only wildcard is *".into(),
        (Field::Type, Operator::Equal) if text.contains(['/', '*']) => return Ok(None),
        (Field::Type, Operator::Equal) => {
            format!("a type looks like text/plain; type~{text} finds a part of one")
        }
        (_, Operator::Equal) => {
            if !matches_only_as_words(store, field, text)? {
                return Ok(None);
            }
            format!(
                "= compares the whole value (quote it if it has spaces); ~ finds '{text}' in it"
            )
        }
        _ => "only size, time and properties can be compared by < and >".into(),
    };
    Ok(Some(hint))
}

/// Whether `field~text` finds a record in which `text` is not a whole value.
fn matches_only_as_words(store: &Store, field: &Field, text: &str) -> Result<bool, MetadataError> {
    if text.starts_with('*') || query::words(text).next().is_none() {
        return Ok(false);
    }

    let record = newest(store, field, Operator::Words, text)?;
    let is_whole_value = |found: &String| query::matches_pattern(&found.to_lowercase(), text);
    Ok(record.is_some_and(|record| !record.texts().any(is_whole_value)))
}

/// The hint for a comparison on a property, judged by the newest record that has the property.
fn about_property(
    store: &Store,
    name: &str,
    operator: Operator,
    text: &str,
    is_number: bool,
) -> Result<Option<String>, MetadataError> {
    let record =
        newest(store, &Field::Property(name.into()), Operator::Equal, "*")?.unwrap_or_default();
    let Some(sample) = query::properties(&record, name).next() else {
        return Ok(about_unknown_property(name));
    };

    let has_numbers = Number::of(sample).is_some();
    let has_days = query::day(&sample.to_string()).is_some();
    let reason = match operator {
        Operator::Equal
            if (has_numbers || has_days) && !is_number && text != sample.to_string() =>
        {
            "= compares their spelling, and <= with >= their value"
        }
        Operator::Equal | Operator::Words => return Ok(None),
        _ if is_number && !has_numbers => "that is not a number such as 1234.5",
        _ if !is_number && !has_days => "that is not a date such as 2026-12-31",
        _ => return Ok(None),
    };
    Ok(Some(format!(
        "'{name}' has values like '{sample}'; {reason}"
    )))
}

/// The hint for a property that no record has.
fn about_unknown_property(name: &str) -> Option<String> {
    match Part::named(name).or_else(|| Part::aliased(name)) {
        Some(Part::Locations | Part::DerivedFrom) => Some(format!("'{name}' cannot be searched")),
        // The query has searched that part too.
        Some(_) => None,
        None => {
            let missing = format!("no record has a property '{name}'");
            let similar = PARTS
                .iter()
                .find(|(known, _)| strsim::osa_distance(known, name) == 1);
            Some(match similar {
                Some((known, _)) => format!("{missing}; there is a field '{known}'"),
                None => missing,
            })
        }
    }
}
