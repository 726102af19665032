//! `pin/add`, `pin/rm`, `pin/ls`, `pin/update` and `pin/verify`.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::State,
    response::{IntoResponse, Response},
};
use futures::{Stream, StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Cid, Kind,
    dag::{DagPath, cids::CidText},
    heavy,
};
use ipfs_kit_ipfs::content::{Content, PinEntry, PinFilter, PinProgress, PinType};
use ipfs_kit_node::Node;
use ipfs_kit_store::{PinKind, pins};

use super::{content, form::Args};
use crate::http::{
    HttpError, UploadChecks,
    model::{BadNode, PinEvent, PinLine, PinList, PinType as TypeReply, PinVerifyLine, PinsReply},
    params::Params,
    reply,
};

/// Kubo's clients compare the whole message with this text. With `explain` (not in Kubo), they get
/// the full error, which names the CID.
const NOT_PINNED: &str = "not pinned or pinned indirectly";
/// The maximum number of pins in a response without `stream`.
const MAX_LISTED_PINS: usize = 1_000_000;
/// Pins resolved or added concurrently for one request.
const CONCURRENT_PINS: usize = 64;
/// The interval of progress events.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The path arguments; at least one is required.
async fn paths(params: &Params) -> Result<Vec<DagPath>, HttpError> {
    params.arg("ipfs-path")?;
    Ok(params.parse_args(DagPath::parse).await?)
}

async fn roots(content: &Content, paths: Vec<DagPath>) -> Result<Vec<Cid>, HttpError> {
    let resolved = stream::iter(paths).map(|path| async move { content.resolve(&path).await });
    Ok(resolved.buffered(CONCURRENT_PINS).try_collect().await?)
}

fn name(params: &Params) -> Result<Option<String>, HttpError> {
    let name = params.text("name").filter(|n| !n.is_empty());
    pins::check_name(name)?;
    Ok(name.map(str::to_owned))
}

/// Adds pins concurrently and fetches missing blocks; when one pin fails, the others stay.
pub(super) async fn add(
    State(node): State<Node>,
    checks: UploadChecks,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let mut content = content(&node, &params)?;
    if params.flag("outside")?.unwrap_or(false) {
        content = content.with_outside();
    }

    let kind = if params.flag("recursive")?.unwrap_or(true) {
        PinKind::Recursive
    } else {
        PinKind::Direct
    };
    let name = name(&params)?;
    let with_progress = params.flag("progress")?.unwrap_or(false);
    let text = params.cid_text()?;
    let paths = paths(&params).await?;
    for path in &paths {
        checks.root(&node, path.root).await?;
    }

    let progress = PinProgress::default();
    let counter = progress.clone();
    let pinning = async move {
        let pin = |path: DagPath| {
            let content = &content;
            let name = name.clone();
            let counter = &counter;
            async move {
                let cid = content.resolve(&path).await?;
                content.pin_watched(&cid, kind, name, counter).await?;
                Ok::<_, HttpError>(text.of(&cid))
            }
        };
        let pins = stream::iter(paths)
            .map(pin)
            .buffered(CONCURRENT_PINS)
            .try_collect()
            .await?;
        Ok::<_, HttpError>(PinEvent {
            pins,
            ..PinEvent::default()
        })
    };

    if with_progress {
        reply::lines(params.trailers, progress_events(pinning, progress)).await
    } else {
        Ok(Json(pinning.await?).into_response())
    }
}

/// The progress of `pinning` twice a second, then the final count and the outcome.
fn progress_events(
    pinning: impl Future<Output = Result<PinEvent, HttpError>> + Send + 'static,
    progress: PinProgress,
) -> impl Stream<Item = Result<PinEvent, HttpError>> + Send {
    let count = move || PinEvent {
        pins: Vec::new(),
        progress: progress.blocks(),
        bytes: progress.bytes(),
    };
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    ticks.reset();
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    stream::unfold(
        Some((Box::pin(pinning), ticks, count)),
        |state| async move {
            let (mut pinning, mut ticks, count) = state?;
            tokio::select! {
                biased;
                done = &mut pinning => {
                    let last = [Ok(count()), done];
                    Some((stream::iter(last.to_vec()), None))
                }
                _ = ticks.tick() => {
                    let so_far = vec![Ok(count())];
                    Some((stream::iter(so_far), Some((pinning, ticks, count))))
                }
            }
        },
    )
    .flatten()
}

/// Removes pins: all of them, or none when one does not exist.
pub(super) async fn remove(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<PinsReply>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?.offline();
    let kind = if params.flag("recursive")?.unwrap_or(true) {
        None
    } else {
        Some(PinKind::Direct)
    };
    let text = params.cid_text()?;
    let roots = roots(&content, paths(&params).await?).await?;
    let explain = params.flag("explain")?.unwrap_or(false);

    match content.unpin_all(roots.clone(), kind).await {
        Err(error) if error.is_unpinned() && !explain => {
            return Err(HttpError::new(Kind::NotFound, NOT_PINNED));
        }
        done => done?,
    }

    heavy::step(size_of_val(roots.as_slice())).await;
    Ok(Json(PinsReply {
        pins: roots.iter().map(|cid| text.of(cid)).collect(),
    }))
}

/// Moves a recursive pin to another root.
pub(super) async fn update(
    State(node): State<Node>,
    params: Params,
) -> Result<Json<PinsReply>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?;
    let text = params.cid_text()?;
    let mut args = params.args();
    let mut next = |what: &str| {
        let path = args
            .next()
            .ok_or_else(|| HttpError::usage(format!("argument \"{what}\" is required")))?;
        Ok::<_, HttpError>(DagPath::parse(path)?)
    };
    let from = next("from-path")?;
    let to = next("to-path")?;

    let from = content.resolve(&from).await?;
    let to = content.resolve(&to).await?;
    content
        .update_pin(&from, &to, params.flag("unpin")?.unwrap_or(true))
        .await?;
    Ok(Json(PinsReply {
        pins: vec![text.of(&from), text.of(&to)],
    }))
}

/// Checks that the DAGs of all recursive pins, or of the given paths, are complete. Lists
/// incomplete ones, and with `verbose` complete ones too.
pub(super) async fn verify(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?;
    let verbose = params.flag("verbose")?.unwrap_or(false);
    let quiet = params.flag("quiet")?.unwrap_or(false);
    if verbose && quiet {
        return Err(HttpError::invalid(
            "the --verbose and --quiet options can not be used at the same time",
        ));
    }

    let text = params.cid_text()?;
    let roots = roots(&content, params.parse_args(DagPath::parse).await?).await?;
    let checks = if roots.is_empty() {
        content.check_pins().boxed()
    } else {
        content.check_dags(roots).boxed()
    };

    let lines = checks
        .map_err(HttpError::from)
        .try_filter_map(move |check| {
            let bad = check.bad.into_iter().filter(|_| !quiet);
            let bad_nodes = bad
                .map(|(cid, err)| BadNode {
                    cid: text.of(&cid),
                    err,
                })
                .collect();
            let line = PinVerifyLine {
                cid: text.of(&check.cid),
                ok: check.ok,
                bad_nodes,
            };
            std::future::ready(Ok((verbose || !line.ok).then_some(line)))
        });

    // Complete pins produce no output, so the stream may be silent for long.
    let lines = reply::with_keep_alive(Box::pin(reply::json_lines(lines)));
    reply::stream(reply::StreamType::Lines, params.trailers, Box::pin(lines)).await
}

fn filter(params: &Params) -> Result<PinFilter, HttpError> {
    Ok(match params.text("type").unwrap_or("all") {
        "all" | "any" | "" => PinFilter::All,
        "roots" => PinFilter::Roots,
        "recursive" => PinFilter::Only(PinType::Recursive),
        "direct" => PinFilter::Only(PinType::Direct),
        "indirect" => PinFilter::Only(PinType::Indirect),
        other => {
            let all = "{direct, indirect, recursive, all}";
            return Err(HttpError::invalid(format!(
                "invalid type '{other}', must be one of {all}"
            )));
        }
    })
}

/// Lists pins; with `arg`, only those of the given paths.
pub(super) async fn list(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?.offline();
    let filter = filter(&params)?;
    let wanted = name(&params)?;
    let names = params.flag("names")?.unwrap_or(false) || wanted.is_some();
    let text = params.cid_text()?;

    let found = if params.args().next().is_some() {
        let roots = roots(&content, paths(&params).await?).await?;
        let pins = content.pinned_as(&roots, filter).await?;
        let requested = pins.into_iter().zip(params.args());
        let missing =
            |path: &str| HttpError::new(Kind::NotFound, format!("path '{path}' is not pinned"));
        let found: Vec<_> = requested
            .map(|(pin, path)| pin.ok_or_else(|| missing(path)))
            .collect::<Result<_, _>>()?;
        stream::iter(
            found
                .into_iter()
                .map(move |pin| Ok(line(pin, text, names, true))),
        )
        .boxed()
    } else {
        // Indirect pins have no name to match.
        let filter = match (&wanted, filter) {
            (Some(_), PinFilter::All) => PinFilter::Roots,
            (_, filter) => filter,
        };
        let pins = content.pins(filter).map_err(HttpError::from);
        let pins = pins.try_filter(move |pin| {
            let matches_name = |part: &String| {
                pin.name
                    .as_ref()
                    .is_some_and(|name| name.contains(part.as_str()))
            };
            std::future::ready(wanted.as_ref().is_none_or(matches_name))
        });
        pins.map_ok(move |pin| line(pin, text, names, false))
            .boxed()
    };

    if params.flag("stream")?.unwrap_or(false) {
        return reply::lines(params.trailers, found).await;
    }

    let mut keys = BTreeMap::new();
    let mut found = found;
    while let Some(PinLine { cid, name, kind }) = found.try_next().await? {
        heavy::step(0).await;
        keys.insert(cid, TypeReply { kind, name });
        if keys.len() > MAX_LISTED_PINS {
            return Err(HttpError::new(
                Kind::Busy,
                "cannot list over a million pins at once; pass `stream=true`",
            ));
        }
    }
    Ok(Json(PinList { keys }).into_response())
}

/// Converts a pin to Kubo's form. With `through`, an indirect pin's type names its root.
fn line(pin: PinEntry, text: CidText, names: bool, through: bool) -> PinLine {
    let kind = match pin.via {
        Some(via) if through => format!("indirect through {}", text.of(&via)),
        _ => pin.kind.as_str().to_owned(),
    };
    PinLine {
        cid: text.of(&pin.cid),
        kind,
        name: pin.name.filter(|_| names).unwrap_or_default(),
    }
}
