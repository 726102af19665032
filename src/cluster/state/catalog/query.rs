//! Sans-IO: pages of entries by name, label, owner or expiry. A page reads one range of one index.

use serde::{Deserialize, Serialize};

use super::{
    Catalog, Entry, Labels,
    index::{self, BY_EXPIRY, BY_NAME, ENTRIES},
};
use crate::state::{StateError, reader::next_key, records::META};

/// The most index rows that one page reads.
const MAX_SCANNED: usize = 10_000;

/// Conditions on entries. A name, owner or label value that ends with `*` matches by prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub name: Option<String>,
    pub labels: Labels,
    pub owner: Option<String>,
    pub expires_before_ms: Option<u64>,
}

fn matches_pattern(pattern: &str, text: Option<&String>) -> bool {
    text.is_some_and(|text| match pattern.strip_suffix('*') {
        Some(prefix) => text.starts_with(prefix),
        None => text == pattern,
    })
}

/// The key prefix shared by all texts that match `pattern`.
fn key_prefix(pattern: &str) -> String {
    pattern
        .strip_suffix('*')
        .map_or_else(|| format!("{pattern}\0"), str::to_owned)
}

impl Filter {
    fn matches(&self, entry: &Entry) -> bool {
        // Parts are listed only if the filter names their owner.
        if entry.is_part() && self.owner.as_ref() != Some(&entry.id.owner) {
            return false;
        }

        self.name
            .as_ref()
            .is_none_or(|name| matches_pattern(name, entry.name.as_ref()))
            && self
                .owner
                .as_ref()
                .is_none_or(|owner| matches_pattern(owner, Some(&entry.id.owner)))
            && self
                .labels
                .iter()
                .all(|(label, value)| matches_pattern(value, entry.labels.get(label)))
            && self
                .expires_before_ms
                .is_none_or(|before| entry.expires_ms.is_some_and(|at| at < before))
    }

    /// The start and the exclusive end of the index keys to scan.
    fn range(&self) -> (Vec<u8>, Vec<u8>) {
        let prefix = match (
            &self.name,
            self.labels.first_key_value(),
            self.expires_before_ms,
        ) {
            (Some(name), ..) => [BY_NAME, key_prefix(name).as_bytes()].concat(),
            (_, Some((label, value)), _) => index::label_prefix(label, &key_prefix(value)),
            (.., Some(before)) => return (BY_EXPIRY.to_vec(), index::expiry_prefix(before)),
            _ => [
                ENTRIES,
                key_prefix(self.owner.as_deref().unwrap_or("*")).as_bytes(),
            ]
            .join(&0),
        };
        (prefix.clone(), index::end_of(&prefix))
    }
}

impl Catalog<'_> {
    /// Passes the matches after the cursor `after` to `take`, until that returns false. `expected`
    /// estimates how many it takes. Returns the next cursor unless the list has ended.
    pub fn search(
        self,
        filter: &Filter,
        after: Option<&[u8]>,
        expected: usize,
        take: &mut dyn FnMut(Entry) -> bool,
    ) -> Result<Option<Vec<u8>>, StateError> {
        let (start, end) = filter.range();
        let batch = expected + 1;
        let mut from = after.map(next_key).unwrap_or_default().max(start);
        let mut scanned = 0;

        while from < end {
            let rows = self.0.range(META, &from, Some(&end), batch)?;
            for (at, (key, _)) in rows.iter().enumerate() {
                let entry = self
                    .get(&index::id_in(key))?
                    .filter(|entry| filter.matches(entry));
                scanned += 1;

                let wants_more = match entry {
                    Some(entry) => take(entry),
                    None => true,
                };
                if !wants_more || scanned == MAX_SCANNED {
                    let has_more = at + 1 < rows.len() || rows.len() == batch;
                    return Ok(has_more.then(|| key.clone()));
                }
            }

            let Some((last, _)) = rows.get(batch - 1) else {
                break;
            };
            from = next_key(last);
        }
        Ok(None)
    }
}
