//! The routes that Kubo does not have: `/api/v1`, and `/health` and `/metrics` for operators. Each route's handler is
//! in one file with the types of its request and reply; [`routes`] lists them all.

pub mod cluster;
pub mod cluster_config;
pub mod cluster_pins;
pub mod content;
pub mod doctor;
pub mod jobs;
pub mod members;
pub mod metadata;
pub mod operations;
pub mod peers;
pub mod repo;
pub mod tasks;
pub mod waits;

use axum::{
    Router,
    extract::{FromRequest, Request},
};
use serde::de::DeserializeOwned;

use super::{
    HttpError,
    route::{get, post},
};
use crate::node::Node;

/// The routes below `/api/v1`.
pub fn routes() -> Router<Node> {
    Router::new()
        .route("/stat", get(content::stat))
        .route("/waits", get(waits::waits))
        .route("/doctor", get(doctor::doctor))
        .route("/peers/scores", get(peers::scores))
        .route("/swarm/resources", get(peers::resources))
        .route("/peers/ban", post(peers::ban))
        .route("/peers/unban", post(peers::unban))
        .route("/cluster/init", post(cluster::init))
        .route("/cluster/status", get(cluster::status))
        .route("/cluster/peers", get(cluster::peers))
        .route("/cluster/alerts", get(cluster::alerts))
        .route("/cluster/alerts/events", get(cluster::alert_events))
        .route("/cluster/resources", get(cluster::resources))
        .route("/cluster/token", post(cluster::token))
        .route("/cluster/tokens", get(cluster::tokens))
        .route("/cluster/token/revoke", post(cluster::revoke_token))
        .route("/cluster/drain", post(members::drain))
        .route("/cluster/undrain", post(members::undrain))
        .route("/cluster/remove", post(members::remove))
        .route("/cluster/set-role", post(members::set_role))
        .route("/cluster/transfer-leader", post(members::transfer_leader))
        .route("/cluster/leave", post(members::leave))
        .route("/cluster/backup", get(members::backup))
        .route("/cluster/pins", get(cluster_pins::list))
        .route("/cluster/pins", post(cluster_pins::add))
        .route("/cluster/pins/rm", post(cluster_pins::remove))
        .route("/cluster/pins/status", get(cluster_pins::status))
        .route("/cluster/pins/recover", post(cluster_pins::recover))
        .route("/cluster/config", get(cluster_config::settings))
        .route("/cluster/config", post(cluster_config::set))
        .route("/cluster/config/history", get(cluster_config::history))
        .route("/cluster/config/rollback", post(cluster_config::rollback))
        .route("/cluster/config/propose", post(cluster_config::propose))
        .route("/cluster/config/vote", post(cluster_config::vote))
        .route("/jobs", post(jobs::run))
        .route("/meta", get(metadata::get))
        .route("/meta", post(metadata::put))
        .route("/meta/import", post(metadata::import))
        .route("/meta/rm", post(metadata::remove))
        .route("/meta/query", get(metadata::query))
        .route("/meta/all", get(metadata::page))
        .route("/meta/stats", get(metadata::stats))
        .route("/meta/sync", post(metadata::sync))
        .route("/meta/locations", get(metadata::locations))
        .route("/repo/export", post(repo::export))
        .route("/repo/import", post(repo::import))
        .route("/tasks", get(tasks::list))
        .route("/tasks", post(tasks::submit))
        .route("/tasks/run", post(tasks::run))
        .route("/tasks/status", get(tasks::status))
        .route("/tasks/wait", get(tasks::wait))
        .route("/tasks/result", get(tasks::result))
        .route("/tasks/output", get(tasks::output))
        .route("/tasks/explain", get(tasks::explain))
        .route("/tasks/cancel", post(tasks::cancel))
        .route("/tasks/retry", post(tasks::retry))
}

/// The routes for operators.
pub fn operations() -> Router<Node> {
    Router::new().route("/health", get(operations::health)).route("/metrics", get(operations::metrics))
}

/// A JSON body, with [`HttpError`] for one that cannot be read. Only `application/json` is accepted, which a form on a
/// web page cannot send.
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Self, HttpError> {
        match axum::Json::from_request(request, state).await {
            Ok(axum::Json(value)) => Ok(Json(value)),
            Err(error) => Err(HttpError::invalid(error.body_text())),
        }
    }
}
