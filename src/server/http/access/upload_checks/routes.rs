//! Sans-IO: the routes that a caller without `admin` may use while uploads are checked. A route that
//! needs more than `read` and is not listed here is refused.

use axum::http::Method;

use crate::http::{Route, Scope, access::refusal::Refusal};

/// Their handlers pass every file and every CID that they keep through `UploadChecks`.
const CHECKED: &[&str] = &[
    "/api/v0/add",
    "/api/v0/files/write",
    "/api/v0/files/cp",
    "/api/v0/pin/add",
    "/api/v0/cluster/pin/add",
    "/api/v2/cluster/pins",
    "/api/v2/registry/push",
];

/// They remove, rearrange or describe content, and keep none that is not kept already.
const KEEP_NOTHING_NEW: &[&str] = &[
    "/api/v0/bitswap/reprovide",
    "/api/v0/block/rm",
    "/api/v0/cluster/pin/rm",
    "/api/v0/files/chcid",
    "/api/v0/files/chmod",
    "/api/v0/files/flush",
    "/api/v0/files/mkdir",
    "/api/v0/files/mv",
    "/api/v0/files/rm",
    "/api/v0/files/touch",
    "/api/v0/pin/remote/rm",
    "/api/v0/pin/rm",
    "/api/v0/pubsub/pub",
    "/api/v0/routing/reprovide",
    "/api/v2/cluster/pins/recover",
    "/api/v2/cluster/pins/rm",
    "/api/v2/jobs/cancel",
    "/api/v2/jobs/rm",
    "/api/v2/meta",
    "/api/v2/meta/import",
    "/api/v2/meta/rm",
    "/api/v2/meta/sync",
    // A plugin calls the API with its own token, which is checked like any other.
    "/api/v2/plugins/call",
    "/api/v2/registry/rm",
    "/api/v2/registry/tag",
    "/api/v2/tasks/cancel",
];

/// The routes of the Pinning Service API that list and remove requests.
const OF_PIN_REQUESTS: &[(Method, &str)] = &[
    (Method::GET, "/pinning/pins"),
    (Method::GET, "/pinning/pins/{requestid}"),
    (Method::DELETE, "/pinning/pins/{requestid}"),
];

/// The first request of an incremental upload.
const UPLOAD_TERMS: &str = "/api/v2/uploads/terms";

pub(super) fn admit(route: &Route) -> Result<(), Refusal> {
    let is_listed = match route.method {
        Method::POST => CHECKED.contains(&route.path) || KEEP_NOTHING_NEW.contains(&route.path),
        _ => OF_PIN_REQUESTS.contains(&(route.method.clone(), route.path)),
    };

    if is_listed || route.scopes.contains(&Scope::Read) {
        Ok(())
    } else if route.path == UPLOAD_TERMS {
        Err(Refusal::IncrementalUpload)
    } else {
        Err(Refusal::Unchecked(route.path))
    }
}
