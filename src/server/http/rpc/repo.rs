//! `repo/stat`, `repo/gc`, `repo/verify`, `repo/version` and `repo/ls`.

use std::time::Duration;

use axum::{Json, body::Body, extract::State, response::Response};
use futures::{StreamExt, stream};

use ipfs_kit_base::{HasKind, Kind, dag::cids::CidText, units::plural};
use ipfs_kit_config::duration;
use ipfs_kit_ipfs::content::{ContentError, Repair, VerifyEvent};
use ipfs_kit_member::Cluster;
use ipfs_kit_node::Node;
use ipfs_kit_store::{Fault, repo::LAYOUT};

use super::{content, refs};
use crate::http::{
    HttpError,
    model::{
        dag::{CidLink, RefLine},
        repo::{FaultReply, GcLine, RepoStat, RepoVersion, VerifyLine},
    },
    params::Params,
    reply,
    route::{Route, Scope},
};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/repo/stat",
            Scope::Read,
            "Show the size of the repo",
            stat,
        )
        .flag("size-only", "Only its size and limit"),
        Route::post(
            "/api/v0/stats/repo",
            Scope::Read,
            "The same as `repo/stat`",
            stat,
        )
        .flag("size-only", "Only its size and limit"),
        Route::post("/api/v0/repo/gc", Scope::Admin, "Collect garbage", gc)
            .flag("silent", "Do not list the removed blocks")
            .flag("stream-errors", "Send errors as lines")
            .lines::<GcLine>(),
        Route::post(
            "/api/v0/repo/verify",
            Scope::Admin,
            "Check the repo for damage",
            verify,
        )
        .flag("drop", "Remove damaged blocks")
        .flag("heal", "Fetch damaged blocks again")
        .duration("heal-timeout", "Time limit for each such block")
        .lines::<VerifyLine>(),
        Route::post(
            "/api/v0/repo/version",
            Scope::Read,
            "Show the version of the repo's layout",
            version,
        ),
        Route::post(
            "/api/v0/repo/ls",
            Scope::Read,
            "The same as `refs/local`",
            refs::local,
        )
        .lines::<RefLine>(),
    ]
}

async fn stat(State(node): State<Node>, params: Params) -> Result<Json<RepoStat>, HttpError> {
    let repo = content(&node, &params)?.repo().clone();
    let measured = repo.clone();
    let blocks = repo.blocks().stat();
    let repo_size = ipfs_kit_base::spawn_blocking(move || measured.disk_bytes())
        .await
        .map_err(ContentError::joined)??;

    let sizes = RepoStat {
        repo_size,
        storage_max: repo.blocks().limit().unwrap_or(u64::MAX),
        ..RepoStat::default()
    };
    if params.flag("size-only")?.unwrap_or(false) {
        return Ok(Json(sizes));
    }

    let repo_path = repo.dir().display().to_string();
    let version = format!("fs-repo@{LAYOUT}");
    Ok(Json(RepoStat {
        num_objects: blocks.blocks,
        repo_path,
        version,
        ..sizes
    }))
}

/// Collects garbage and lists the removed blocks.
async fn gc(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let silent = params.flag("silent")?.unwrap_or(false);
    let stream_errors = params.flag("stream-errors")?.unwrap_or(false);
    let text = params.cid_text()?;

    if let Ok(online) = node.online() {
        Box::pin(online.cluster.release_inputs()).await;
    }
    let removed = content(&node, &params)?.collect();
    let lines = removed.flat_map(move |found| {
        let lines = match found {
            Ok(_) if silent => Vec::new(),
            Ok(cid) => vec![Ok(GcLine {
                key: Some(CidLink { cid: text.of(&cid) }),
                error: String::new(),
            })],
            Err(error) if stream_errors => {
                let failed = HttpError::new(error.kind(), "encountered errors during gc run");
                vec![
                    Ok(GcLine {
                        key: None,
                        error: error.to_string(),
                    }),
                    Err(failed),
                ]
            }
            Err(error) => vec![Err(error.into())],
        };
        stream::iter(lines)
    });

    let lines = reply::with_keep_alive(Box::pin(reply::json_lines(lines)));
    reply::stream(reply::StreamType::Lines, params.trailers, Box::pin(lines)).await
}

/// The default time limit for fetching one damaged block from the network.
const HEAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Running totals of `repo/verify`.
#[derive(Default)]
struct VerifyCounts {
    damaged: u64,
    repaired: u64,
    blocks: u64,
    /// The blocks whose data is in a tier, and was not read.
    archived: u64,
}

/// Verifies all files of the repo, and repairs damaged blocks on request.
async fn verify(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let drop = params.flag("drop")?.unwrap_or(false);
    let heal = params.flag("heal")?.unwrap_or(false);
    let limit = match params.text("heal-timeout").filter(|text| !text.is_empty()) {
        None => HEAL_TIMEOUT,
        Some(text) => duration::parse(text)?,
    };
    let repair = match (heal, drop) {
        (true, _) => {
            node.online()?;
            Repair::Heal(if limit.is_zero() {
                Duration::MAX
            } else {
                limit
            })
        }
        (false, true) => Repair::Drop,
        (false, false) => Repair::Nothing,
    };
    let text = params.cid_text()?;

    let dir = node.repo().dir().to_owned();
    let id = node.repo().storage_id();
    let cluster = ipfs_kit_base::spawn_blocking(move || Cluster::check_files(&dir, id))
        .await
        .map_err(ContentError::joined)?;
    let cluster = cluster
        .into_iter()
        .map(|(file, reason)| Ok(VerifyEvent::Fault(Box::new(Fault::of(file, reason)))));
    let found = stream::iter(cluster).chain(content(&node, &params)?.verify_with(repair, drop));

    // `None` marks the end, for the summary.
    let all = found
        .map(|found| found.map(Some))
        .chain(stream::iter([Ok(None)]));
    let lines = all.scan(VerifyCounts::default(), move |counts, found| {
        let lines = match found {
            Err(error) => vec![Err(error.into())],
            Ok(Some(VerifyEvent::Blocks(blocks))) => {
                counts.blocks = blocks;
                vec![Ok(VerifyLine {
                    progress: blocks,
                    ..VerifyLine::default()
                })]
            }
            Ok(Some(VerifyEvent::Fault(fault))) => {
                counts.damaged += 1;
                counts.repaired += u64::from(fault.mended);
                vec![Ok(fault_line(*fault, text))]
            }
            Ok(None) => {
                counts.archived = node.repo().blocks().archived().blocks;
                summary(counts, params.trailers)
            }
        };
        std::future::ready(Some(stream::iter(lines)))
    });

    let lines = reply::with_keep_alive(Box::pin(reply::json_lines(lines.flatten())));
    reply::stream(reply::StreamType::Lines, params.trailers, Box::pin(lines)).await
}

fn fault_line(fault: Fault, text: CidText) -> VerifyLine {
    let Fault {
        file,
        offset,
        cid,
        reason,
        mended,
    } = fault;

    let cid = cid.map(|cid| text.of(&cid));
    let location = offset.map_or(file.clone(), |offset| format!("{file}, byte {offset}"));
    let msg = match &cid {
        Some(cid) => format!("block {cid} was corrupt ({location}: {reason})"),
        None if mended => format!("{location} was corrupt ({reason}), rebuilt"),
        None => format!("{location} was corrupt ({reason})"),
    };

    VerifyLine {
        msg,
        progress: 0,
        fault: Some(FaultReply {
            file,
            offset,
            cid,
            reason,
            mended,
        }),
    }
}

/// The last line. It is an error when damage remains, preceded by a normal line for clients without
/// trailers, which would only see the connection break.
fn summary(counts: &VerifyCounts, trailers: bool) -> Vec<Result<VerifyLine, HttpError>> {
    let mut msg = match (counts.damaged, counts.repaired) {
        (0, _) if counts.archived > 0 => {
            "verify complete, the blocks on the disk are valid".to_owned()
        }
        (0, _) => "verify complete, all blocks validated.".to_owned(),
        (damaged, 0) => format!("verify complete, {damaged} blocks or files corrupt"),
        (damaged, repaired) => {
            format!(
                "verify complete, {damaged} blocks or files corrupt, {repaired} of them repaired"
            )
        }
    };
    if counts.archived > 0 {
        msg += &format!(
            "; did not read {}, which `ipfs-kit tier check --read-data 100` does",
            plural(counts.archived, "archived block")
        );
    }

    let mut lines = Vec::new();
    let has_failed = counts.damaged > counts.repaired;
    if !has_failed || !trailers {
        lines.push(Ok(VerifyLine {
            msg: msg.clone(),
            ..VerifyLine::default()
        }));
    }
    if has_failed {
        lines.push(Err(HttpError::new(Kind::Corrupt, msg)));
    }
    lines
}

async fn version() -> Json<RepoVersion> {
    Json(RepoVersion {
        version: LAYOUT.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_is_a_line_for_clients_without_trailers() {
        let shapes = |damaged, repaired, trailers| -> Vec<bool> {
            summary(
                &VerifyCounts {
                    damaged,
                    repaired,
                    blocks: 9,
                    archived: 0,
                },
                trailers,
            )
            .iter()
            .map(Result::is_ok)
            .collect()
        };

        assert_eq!(
            (shapes(0, 0, false), shapes(2, 2, true)),
            (vec![true], vec![true])
        );
        assert_eq!(
            (shapes(2, 1, false), shapes(2, 1, true)),
            (vec![true, false], vec![false])
        );
    }
}
