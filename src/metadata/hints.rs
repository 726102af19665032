//! Says why a valid query finds nothing, where it is likely to mean something else than its author
//! thinks.

use super::{
    MetadataError, Order, Query, Record,
    names::{PARTS, PROPERTY, Part},
    query::{self, Condition, Field, Number, Operator},
    store::Store,
};

/// Most comparisons of a query that are examined; each may cost a look into the index.
const MAX_EXAMINED: usize = 8;

pub fn for_empty_result(
    store: &Store,
    condition: &Condition,
) -> Result<Vec<String>, MetadataError> {
    let mut hints = Vec::new();
    let mut waiting = vec![condition];
    let mut examined = 0;
    while let Some(condition) = waiting.pop().filter(|_| examined < MAX_EXAMINED) {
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
    Ok(store
        .find(&Query {
            condition,
            order: Order::Newest,
            limit: 1,
        })?
        .entries
        .pop()
        .and_then(|entry| entry.record))
}

fn about_field(
    store: &Store,
    field: &Field,
    operator: Operator,
    text: &str,
) -> Result<Option<String>, MetadataError> {
    let is_sql = ["like", "in", "is", "contains", "between"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text));
    Ok(match (field, operator) {
        (Field::Time, _) => newest(store, &Field::Property("time".into()), Operator::Equal, "*")?
            .map(|_| format!("'time' is when a record was written; the property of that name is {PROPERTY}time")),
        (Field::Text, Operator::Words) if is_sql || text.contains([':', '=', '<', '>']) => {
            Some(format!("'{text}' was searched for as words; a comparison is FIELD=VALUE, or FIELD~WORDS"))
        }
        (_, Operator::Words) if text.trim_end_matches('*').contains('*') => {
            Some("in words a * counts only at the end; with = it counts anywhere, as in name=*port*".into())
        }
        (Field::Size, _) | (_, Operator::Words) | (Field::Cid | Field::Author, Operator::Equal) => None,
        (Field::Tag | Field::Type, Operator::Equal) if text.contains([',', '|', '[', '&']) => {
            Some(format!("'{text}' is one value; several are written as 'tag=a tag=b' or 'tag=a or tag=b'"))
        }
        (_, Operator::Equal) if text.contains(['%', '?']) => Some("the only wildcard is *".into()),
        (Field::Type, Operator::Equal) => (!text.contains(['/', '*']))
            .then(|| format!("a type looks like text/plain; type~{text} finds a part of one")),
        (_, Operator::Equal) if text.starts_with('*') || query::words(text).next().is_none() => None,
        (_, Operator::Equal) => newest(store, field, Operator::Words, text)?
            .filter(|record| !record.texts().any(|found| query::fits(&found.to_lowercase(), text)))
            .map(|_| format!("= compares the whole value, in quotes if it has spaces; ~ finds '{text}' within one")),
        _ => Some("only size, time and properties can be compared by < and >".into()),
    })
}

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
        return Ok(match Part::named(name).or_else(|| Part::aliased(name)) {
            Some(Part::Locations | Part::DerivedFrom) => {
                Some(format!("'{name}' cannot be searched"))
            }
            // The query has searched that part too.
            Some(_) => None,
            None => Some(
                match PARTS
                    .iter()
                    .find(|(known, _)| strsim::osa_distance(known, name) == 1)
                {
                    Some((known, _)) => {
                        format!("no record has a property '{name}'; there is a field '{known}'")
                    }
                    None => format!("no record has a property '{name}'"),
                },
            ),
        });
    };
    let has_numbers = Number::of(sample).is_some();
    let has_days = query::day(&sample.to_string()).is_some();
    let why = match operator {
        Operator::Equal
            if (has_numbers || has_days) && !is_number && text != sample.to_string() =>
        {
            "= compares their spelling, and <= with >= their value"
        }
        Operator::Equal | Operator::Words => return Ok(None),
        _ if is_number && !has_numbers => "that is no number such as 1234.5",
        _ if !is_number && !has_days => "that is no day such as 2026-12-31",
        _ => return Ok(None),
    };
    Ok(Some(format!("'{name}' has values like '{sample}'; {why}")))
}
