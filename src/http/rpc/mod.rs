//! Kubo's RPC API, `/api/v0`: the same paths, arguments, responses and errors.
//!
//! POST only, as in Kubo. An unsupported option that would change the result is rejected with an error, never ignored.
//! One module per command group; start reading at [`routes`].

mod add;
pub mod bitswap;
mod block;
pub mod bootstrap;
pub mod cid;
mod dag;
mod deadline;
mod files;
mod form;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod id;
mod ls;
mod part;
pub mod peering;
mod pin;
pub mod ping;
pub mod provide;
mod read;
mod refs;
mod repo;
pub mod routing;
pub mod swarm;

use axum::{Router, extract::DefaultBodyLimit, middleware};
use futures::{Stream, StreamExt, stream};

pub use part::go_mode;

use super::{BODY_LIMIT_BYTES, HttpError, error, params::Params, rest::waits, route::post};
use crate::{
    base::MAX_BLOCK_BYTES,
    content::{Content, ContentError},
    dag::DagPath,
    node::Node,
};

/// The body limit of `block/put`, in blocks of the largest size.
const PUT_BLOCKS: usize = 8;
/// The allowance for the form around the blocks.
const FORM_BYTES: usize = 64 * 1024;
/// The body limit of arguments sent as a file.
const ARGS_BYTES: usize = 16 << 20;

/// The routes below `/api/v0`.
pub fn routes() -> Router<Node> {
    Router::new()
        .route("/add", post(add::add).layer(DefaultBodyLimit::disable()))
        // Each file stays open during the response, so the limit is lower.
        .route("/cat", post(read::cat).layer(DefaultBodyLimit::max(BODY_LIMIT_BYTES)))
        .route("/get", post(read::get))
        .route("/ls", post(ls::ls))
        .nest("/files", files::routes())
        .route("/id", post(id::id))
        .route("/version", post(id::version))
        .route("/swarm/peers", post(swarm::peers))
        .route("/swarm/connect", post(swarm::connect))
        .route("/swarm/disconnect", post(swarm::disconnect))
        .route("/swarm/addrs", post(swarm::addrs))
        .route("/swarm/addrs/listen", post(swarm::listen_addrs))
        .route("/swarm/addrs/local", post(swarm::local_addrs))
        .route("/swarm/addrs/autonat", post(swarm::autonat))
        .route("/swarm/resources", post(swarm::resources))
        .route("/swarm/filters", post(swarm::filters))
        .route("/swarm/filters/add", post(swarm::add_filters))
        .route("/swarm/filters/rm", post(swarm::remove_filters))
        .route("/swarm/peering/add", post(peering::add))
        .route("/swarm/peering/ls", post(peering::list))
        .route("/swarm/peering/rm", post(peering::remove))
        .route("/bootstrap", post(bootstrap::list))
        .route("/bootstrap/list", post(bootstrap::list))
        .route("/bootstrap/add", post(bootstrap::add))
        .route("/bootstrap/add/default", post(bootstrap::add_default))
        .route("/bootstrap/rm", post(bootstrap::remove))
        .route("/bootstrap/rm/all", post(bootstrap::remove_all))
        .route("/bitswap/stat", post(bitswap::stat))
        .route("/bitswap/wantlist", post(bitswap::wantlist))
        .route("/bitswap/ledger", post(bitswap::ledger))
        .route("/bitswap/reprovide", post(provide::reprovide))
        .route("/provide/stat", post(provide::stat))
        .route("/ping", post(ping::ping))
        .route("/pin/add", post(pin::add))
        .route("/pin/rm", post(pin::remove))
        .route("/pin/ls", post(pin::list))
        .route("/pin/update", post(pin::update))
        .route("/pin/verify", post(pin::verify))
        .route("/block/get", post(block::get))
        .route("/block/put", post(block::put).layer(DefaultBodyLimit::max(PUT_BLOCKS * MAX_BLOCK_BYTES + FORM_BYTES)))
        .route("/block/stat", post(block::stat))
        .route("/block/rm", post(block::remove))
        .route("/routing/findprovs", post(routing::find_providers))
        .route("/routing/findpeer", post(routing::find_peer))
        .route("/routing/provide", post(routing::provide))
        .route("/routing/reprovide", post(provide::reprovide))
        .route("/routing/get", post(routing::get))
        .route("/routing/put", post(routing::put))
        .merge(cid::routes())
        .merge(dag::routes())
        .merge(refs::routes())
        .merge(repo::routes())
        .layer(DefaultBodyLimit::max(ARGS_BYTES))
        .layer(middleware::from_fn(deadline::enforce))
        .layer(middleware::map_response(error::as_kubo))
}

/// The node's content with the request's options: timeout, `offline`, `allow-big-block`.
pub(super) fn content(node: &Node, params: &Params) -> Result<Content, HttpError> {
    let mut content = match params.timeout()? {
        Some(limit) => node.content().with_timeout(limit),
        None => node.content().clone(),
    };
    if params.flag("allow-big-block")?.unwrap_or(false) {
        content = content.with_big_blocks();
    }
    if let Some(request) = waits::request(params) {
        content = content.for_request(request);
    }
    Ok(if params.flag("offline")?.unwrap_or(false) { content.offline() } else { content })
}

/// Paths of one request that are resolved at once: each may take round trips to a peer.
const CONCURRENT_PATHS: usize = 32;

/// Runs `resolve` for the arguments, which are paths, some at a time; the results keep their order.
fn resolve_all<T, F: Future<Output = Result<T, ContentError>>>(
    params: &Params,
    resolve: impl FnMut(DagPath) -> F,
) -> Result<impl Stream<Item = Result<T, ContentError>>, HttpError> {
    let paths = params.args().map(DagPath::parse).collect::<Result<Vec<_>, _>>()?;
    Ok(stream::iter(paths).map(resolve).buffered(CONCURRENT_PATHS))
}
