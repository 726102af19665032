//! `log/level`, `log/ls` and `log/tail`.

use std::collections::BTreeMap;

use axum::{Json, response::Response};
use bytes::Bytes;
use futures::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::level_filters::LevelFilter;

use ipfs_kit_base::Kind;

use crate::http::{
    HttpError, Route, Scope,
    log::{Levels, LogEntry, level_named, subsystems},
    model::Strings,
    params::Params,
    reply,
    serving::Daemon,
};

/// The requested levels, or a description of the change.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LogLevelReply {
    /// Levels by subsystem
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub levels: BTreeMap<String, String>,
    /// Description of the change
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/log/level",
            Scope::Admin,
            "Show or change log levels",
            level,
        )
        .args("A subsystem or `all`, then its new level or `default`")
        .optional(),
        Route::post(
            "/api/v0/log/ls",
            Scope::Admin,
            "List the subsystems of the log",
            list,
        )
        .unaudited(),
        Route::post("/api/v0/log/tail", Scope::Admin, "Follow the log", tail)
            .text("log-level", "Leave out entries below this level")
            .lines::<LogEntry>()
            .endless(),
    ]
}

async fn level(daemon: Daemon, params: Params) -> Result<Json<LogLevelReply>, HttpError> {
    let log = &daemon.serving.log;
    let mut args = params.args();
    let name = args
        .next()
        .map(|name| if name == "all" { "*" } else { name });
    let levels = log.levels();

    // Without a new level, the request only reads.
    let Some((name, level)) = name.zip(args.next()) else {
        let requested = match name {
            None => vec![("", "")],
            Some("*") => subsystems().chain([("(default)", "")]).collect(),
            Some(name) => vec![(name, target_of(name)?)],
        };
        let levels = requested
            .into_iter()
            .map(|(name, target)| (name.to_owned(), levels.get(target).to_string()))
            .collect();
        return Ok(Json(LogLevelReply {
            levels,
            ..LogLevelReply::default()
        }));
    };

    let level = if level == "default" {
        levels.get("")
    } else {
        level_named(level).map_err(HttpError::invalid)?
    };
    if name == "*" {
        log.change(|levels| *levels = Levels::all(level));
    } else {
        let target = target_of(name)?;
        log.change(|levels| levels.set(target, level));
    }

    let message = format!("Changed log level of '{name}' to '{level}'");
    info!("{message}");
    Ok(Json(LogLevelReply {
        message: message + "\n",
        ..LogLevelReply::default()
    }))
}

fn target_of(name: &str) -> Result<&'static str, HttpError> {
    let unknown = || {
        HttpError::new(
            Kind::NotFound,
            format!("No such logger: '{name:.40}'; `ipfs-kit log ls` lists them"),
        )
    };
    subsystems()
        .find(|(known, _)| *known == name)
        .map(|(_, target)| target)
        .ok_or_else(unknown)
}

async fn list() -> Json<Strings> {
    Json(Strings {
        strings: subsystems().map(|(name, _)| name.to_owned()).collect(),
    })
}

async fn tail(daemon: Daemon, params: Params) -> Result<Response, HttpError> {
    let wanted = params
        .text("log-level")
        .filter(|level| !level.is_empty())
        .map_or(Ok(LevelFilter::TRACE), level_named);
    let entries = daemon
        .serving
        .log
        .tail
        .follow(wanted.map_err(HttpError::invalid)?);

    // The empty chunk flushes the headers before the first entry. Kubo's command expects bytes, not
    // values.
    let pieces = reply::once(Bytes::new()).chain(reply::json_lines(entries.map(Ok)));
    reply::stream(reply::StreamType::Bytes, params.trailers, pieces.boxed()).await
}
