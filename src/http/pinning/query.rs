//! Sans-IO: the filters of a list of pin requests.

use jiff::Timestamp;

use crate::{
    base::cid,
    cluster::catalog::{Labels, NameMatch, RequestQuery, RequestState},
    http::{HttpError, params::Params},
    pinning::wire::{MAX_CIDS, MAX_LIMIT, STATUSES},
};

pub(super) const MATCHES: &[&str] = &["exact", "iexact", "partial", "ipartial"];
const DEFAULT_LIMIT: usize = 10;
const NANOS_PER_MS: u128 = 1_000_000;

pub(super) fn read(params: &Params) -> Result<RequestQuery, HttpError> {
    let limit = params.number("limit")?.unwrap_or(DEFAULT_LIMIT);
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(HttpError::invalid(format!(
            "'limit' is from 1 to {MAX_LIMIT}"
        )));
    }
    let how = params.text("match").unwrap_or("exact");
    if !MATCHES.contains(&how) {
        return Err(HttpError::invalid(format!(
            "'match' is one of {}",
            MATCHES.join(", ")
        )));
    }
    let is_partial = how.ends_with("partial");
    let ignores_case = how.starts_with('i');
    // No request is ever `queued`.
    let states = [
        ("pinning", RequestState::Pinning),
        ("pinned", RequestState::Pinned),
        ("failed", RequestState::Failed),
    ];
    let wanted = statuses(params)?;
    Ok(RequestQuery {
        states: states
            .into_iter()
            .filter(|(name, _)| wanted.contains(name))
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

fn items<'a>(params: &'a Params, name: &'static str) -> impl Iterator<Item = &'a str> {
    params.texts(name).flat_map(|list| list.split(','))
}

pub(in crate::http) fn cids(params: &Params) -> Result<Vec<cid::Cid>, HttpError> {
    if items(params, "cid").count() > MAX_CIDS {
        return Err(HttpError::invalid(format!(
            "'cid' has at most {MAX_CIDS} CIDs"
        )));
    }
    items(params, "cid")
        .map(|text| Ok(cid::parse(text)?))
        .collect()
}

pub(in crate::http) fn statuses(params: &Params) -> Result<Vec<&'static str>, HttpError> {
    if items(params, "status").any(|status| !STATUSES.contains(&status)) {
        return Err(HttpError::invalid(format!(
            "a status is one of {}",
            STATUSES.join(", ")
        )));
    }
    let given = Vec::from_iter(
        STATUSES
            .into_iter()
            .filter(|known| items(params, "status").any(|status| status == *known)),
    );
    Ok(if given.is_empty() {
        vec!["pinned"]
    } else {
        given
    })
}

fn nanos(params: &Params, name: &str) -> Result<Option<u128>, HttpError> {
    let time = params.text(name).map(str::parse::<Timestamp>).transpose();
    let time = time.map_err(|_| {
        HttpError::invalid(format!(
            "'{name}' is a time such as 2020-07-27T17:32:28.276Z"
        ))
    })?;
    Ok(time.map(|time| time.as_nanosecond().try_into().unwrap_or(0)))
}

/// JSON, or `map[key:value other:value]`, which boxo's client sends.
fn labels(text: &str) -> Result<Labels, HttpError> {
    let wrong = || HttpError::invalid("'meta' is a JSON object whose values are strings");
    let Some(words) = text
        .strip_prefix("map[")
        .and_then(|rest| rest.strip_suffix(']'))
    else {
        return serde_json::from_str(text).map_err(|_| wrong());
    };
    let mut pairs: Vec<(String, String)> = Vec::new();
    for word in words.split_terminator(' ') {
        match word.split_once(':') {
            Some((key, value)) => pairs.push((key.into(), value.into())),
            None => pairs.last_mut().ok_or_else(wrong)?.1.extend([" ", word]),
        }
    }
    Ok(pairs.into_iter().collect())
}
