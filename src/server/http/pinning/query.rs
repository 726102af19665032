//! Sans-IO: the filters of a list of pin requests.

use jiff::Timestamp;

use ipfs_kit_base::cid;
use ipfs_kit_member::catalog::{Labels, NameMatch, RequestQuery, RequestState};
use ipfs_kit_node::pinning::wire::{MAX_CIDS, MAX_LIMIT, RequestStatus, STATUSES};

use crate::http::{HttpError, params::Params};

pub(super) const MATCHES: &[&str] = &["exact", "iexact", "partial", "ipartial"];
const DEFAULT_LIMIT: usize = 10;
const NANOS_PER_MS: u128 = 1_000_000;

pub(super) fn read(params: &Params) -> Result<RequestQuery, HttpError> {
    let limit = params.number("limit")?.unwrap_or(DEFAULT_LIMIT);
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(HttpError::invalid(format!(
            "invalid `limit`: expected 1 to {MAX_LIMIT}"
        )));
    }

    let strategy = params.text("match").unwrap_or("exact");
    if !MATCHES.contains(&strategy) {
        return Err(HttpError::invalid(format!(
            "invalid `match`: expected one of {}",
            MATCHES.join(", ")
        )));
    }
    let is_partial = strategy.ends_with("partial");
    let ignores_case = strategy.starts_with('i');

    // No request is ever `queued`.
    let states = [
        (RequestStatus::Pinning, RequestState::Pinning),
        (RequestStatus::Pinned, RequestState::Pinned),
        (RequestStatus::Failed, RequestState::Failed),
    ];
    let wanted = statuses(params)?;

    Ok(RequestQuery {
        states: states
            .into_iter()
            .filter(|(status, _)| wanted.contains(status))
            .map(|(_, state)| state)
            .collect(),
        cids: cids(params)?,
        name: params.text("name").map(|text| NameMatch {
            text: text.into(),
            is_partial,
            ignores_case,
        }),
        labels: params
            .text("meta")
            .map(labels)
            .transpose()?
            .unwrap_or_default(),
        before_ms: nanos(params, "before")?.map(|nanos| nanos.div_ceil(NANOS_PER_MS) as u64),
        after_ms: nanos(params, "after")?.map(|nanos| (nanos / NANOS_PER_MS) as u64),
        limit,
        ..RequestQuery::default()
    })
}

/// The values of a parameter that may repeat, and may hold a comma-separated list.
fn items<'a>(params: &'a Params, name: &'static str) -> impl Iterator<Item = &'a str> {
    params.texts(name).flat_map(|list| list.split(','))
}

pub(in crate::http) fn cids(params: &Params) -> Result<Vec<cid::Cid>, HttpError> {
    cid_texts(params)?
        .map(|text| Ok(cid::parse(text)?))
        .collect()
}

pub(in crate::http) fn cid_texts(params: &Params) -> Result<impl Iterator<Item = &str>, HttpError> {
    if items(params, "cid").count() > MAX_CIDS {
        return Err(HttpError::invalid(format!(
            "invalid `cid`: expected at most {MAX_CIDS} CIDs"
        )));
    }
    Ok(items(params, "cid"))
}

pub(in crate::http) fn statuses(params: &Params) -> Result<Vec<RequestStatus>, HttpError> {
    if items(params, "status").any(|status| !STATUSES.contains(&status)) {
        return Err(HttpError::invalid(format!(
            "invalid `status`: expected one of {}",
            STATUSES.join(", ")
        )));
    }

    let given = Vec::from_iter(
        RequestStatus::ALL
            .into_iter()
            .filter(|known| items(params, "status").any(|status| status == known.name())),
    );
    Ok(if given.is_empty() {
        vec![RequestStatus::Pinned]
    } else {
        given
    })
}

/// A timestamp parameter, in nanoseconds since 1970.
fn nanos(params: &Params, name: &str) -> Result<Option<u128>, HttpError> {
    let time = params.text(name).map(str::parse::<Timestamp>).transpose();
    let time = time.map_err(|_| {
        HttpError::invalid(format!(
            "invalid `{name}`: expected a time such as 2020-07-27T17:32:28.276Z"
        ))
    })?;
    Ok(time.map(|time| time.as_nanosecond().try_into().unwrap_or(0)))
}

/// Parses `meta`: JSON, or Go's `map[key:value other:value]`, which boxo's client sends.
fn labels(text: &str) -> Result<Labels, HttpError> {
    let invalid =
        || HttpError::invalid("invalid `meta`: expected a JSON object with string values");
    let Some(words) = text
        .strip_prefix("map[")
        .and_then(|rest| rest.strip_suffix(']'))
    else {
        return serde_json::from_str(text).map_err(|_| invalid());
    };

    let mut pairs: Vec<(String, String)> = Vec::new();
    for word in words.split_terminator(' ') {
        match word.split_once(':') {
            Some((key, value)) => pairs.push((key.into(), value.into())),
            None => {
                // The previous value contains a space.
                let (_, value) = pairs.last_mut().ok_or_else(invalid)?;
                value.extend([" ", word]);
            }
        }
    }
    Ok(pairs.into_iter().collect())
}
