//! The audit log: a JSON line for each request that may have changed something, and each that
//! lacked its scope.
//!
//! Lines are written in batches on a blocking thread, because an append can wait for the block
//! store's syncs.

mod files;
mod subject;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    http::{StatusCode, Uri},
};
use http_body_util::BodyExt;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Map, Value};

use ipfs_kit_base::{Tasks, time};
use ipfs_kit_web::{Connection, Remote};

pub(crate) use subject::FormArgs;

use super::Caller;
use crate::http::{
    params::Params,
    route::{BODY_LIMIT_BYTES, RequestBody, Route},
};

const FILE: &str = "audit.log";
/// How long lines are collected before they are written.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Requests wait for the disk while more than this many bytes are unwritten.
const MAX_PENDING_BYTES: usize = 1 << 20;

pub(super) struct AuditLog {
    path: PathBuf,
    tasks: Tasks,
    pending: Mutex<Vec<u8>>,
    /// Locked during a write, which keeps the batches in order.
    last_write_failed: Mutex<bool>,
}

impl AuditLog {
    pub(super) fn new(repo: &Path, tasks: Tasks) -> Arc<AuditLog> {
        Arc::new(AuditLog {
            path: repo.join(FILE),
            tasks,
            pending: Mutex::default(),
            last_write_failed: Mutex::default(),
        })
    }

    /// Starts the line of a request, and copies its JSON body as the handler reads it.
    pub(super) fn begin(
        self: &Arc<Self>,
        route: &'static Route,
        caller: &Caller,
        request: &mut Request,
    ) -> Entry {
        let has_json_body = matches!(route.body, Some(RequestBody::Json(_)));
        let body = if has_json_body {
            Some(tee_body(request))
        } else {
            None
        };

        let form = FormArgs::default();
        request.extensions_mut().insert(form.clone());

        let remote = request
            .extensions()
            .get::<Connection>()
            .map(|connection| connection.remote);
        Entry {
            log: self.clone(),
            route,
            caller: caller.clone(),
            remote,
            uri: request.uri().clone(),
            body,
            form,
            status: None,
        }
    }

    /// The log for the messages of a WebSocket.
    pub(super) fn of_messages(
        self: &Arc<Self>,
        route: &'static Route,
        remote: Option<Remote>,
    ) -> MessageLog {
        MessageLog {
            log: self.clone(),
            route,
            remote,
        }
    }

    /// Waits for the disk if many lines are unwritten.
    pub(super) async fn catch_up(self: &Arc<Self>) {
        let is_behind = self.pending.lock().len() > MAX_PENDING_BYTES;
        if is_behind {
            self.flush().await;
        }
    }

    /// Writes the pending lines.
    pub(super) async fn flush(self: &Arc<Self>) {
        let log = self.clone();
        let _ = ipfs_kit_base::spawn_blocking(move || log.write_pending()).await;
    }

    fn push(self: &Arc<Self>, line: &[u8]) {
        let mut pending = self.pending.lock();
        let starts_batch = pending.is_empty();
        pending.extend_from_slice(line);
        drop(pending);

        if self.tasks.is_stopped() || tokio::runtime::Handle::try_current().is_err() {
            self.write_pending();
        } else if starts_batch {
            let log = self.clone();
            self.tasks.spawn_graceful("audit log", async move {
                let _ = tokio::time::timeout(BATCH_DELAY, log.tasks.stopped()).await;
                log.flush().await;
            });
        }
    }

    /// Writes the pending lines, blocking. A failure is only logged: on a full disk, requests are
    /// needed to free space.
    fn write_pending(&self) {
        let mut failed = self.last_write_failed.lock();
        let lines = std::mem::take(&mut *self.pending.lock());
        if lines.is_empty() {
            return;
        }

        let written = files::append(&self.path, &lines);
        if let Err(error) = &written
            && !*failed
        {
            error!(
                %error,
                file = %self.path.display(),
                "failed to write the audit log; lines are dropped until it is writable again"
            );
        }
        *failed = written.is_err();
    }
}

/// Returns a buffer that receives a copy of the request's body, up to the size limit, as it is
/// read.
fn tee_body(request: &mut Request) -> Arc<Mutex<Vec<u8>>> {
    let buffer = Arc::<Mutex<Vec<u8>>>::default();
    let copy = buffer.clone();

    let body = std::mem::take(request.body_mut()).map_frame(move |frame| {
        let mut copy = copy.lock();
        if let Some(data) = frame.data_ref()
            && copy.len() < BODY_LIMIT_BYTES
        {
            copy.extend_from_slice(data);
        }
        frame
    });
    *request.body_mut() = Body::new(body);
    buffer
}

/// A request in progress. It is logged when dropped, so that a caller cannot avoid the log by
/// disconnecting.
pub(super) struct Entry {
    log: Arc<AuditLog>,
    route: &'static Route,
    caller: Caller,
    remote: Option<Remote>,
    uri: Uri,
    body: Option<Arc<Mutex<Vec<u8>>>>,
    form: FormArgs,
    status: Option<StatusCode>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    token: Option<&'a str>,
    from: String,
    method: &'a str,
    path: String,
    subject: Map<String, Value>,
    status: Option<u16>,
}

impl<'a> Line<'a> {
    /// A line without a subject or a status.
    fn now(route: &'a Route, caller: &'a Caller, remote: Option<Remote>) -> Self {
        Line {
            time: format!(
                "{:.3}",
                Timestamp::from_millisecond(time::unix_ms() as i64).unwrap_or_default()
            ),
            token: caller.name(),
            from: match remote {
                Some(Remote::Tcp { address, .. }) => address.ip().to_canonical().to_string(),
                Some(Remote::Unix { .. }) => "socket".into(),
                None => "process".into(),
            },
            method: route.method.as_str(),
            path: route.path.into(),
            subject: Map::new(),
            status: None,
        }
    }
}

impl Entry {
    /// Logs the request with the status of its response.
    pub(super) fn end(mut self, status: StatusCode) {
        self.status = Some(status);
    }

    fn subject(&self) -> Map<String, Value> {
        let body = self
            .body
            .as_ref()
            .map(|body| std::mem::take(&mut *body.lock()))
            .unwrap_or_default();
        subject::of(self.route, &Params::of(&self.uri, false), &self.form, &body)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let line = Line {
            path: subject::text(self.uri.path()),
            subject: self.subject(),
            status: self.status.map(|status| status.as_u16()),
            ..Line::now(self.route, &self.caller, self.remote)
        };
        self.log.push(&crate::http::reply::line(&line));
    }
}

/// Logs the messages of one WebSocket. Only one that lacks its scope has a status.
#[derive(Clone)]
pub(super) struct MessageLog {
    log: Arc<AuditLog>,
    route: &'static Route,
    remote: Option<Remote>,
}

impl MessageLog {
    pub(super) fn record(
        &self,
        caller: &Caller,
        refusal: Option<StatusCode>,
        what: &str,
        items: impl ExactSizeIterator<Item = Value>,
    ) {
        let line = Line {
            subject: subject::of_list(what, items),
            status: refusal.map(|status| status.as_u16()),
            ..Line::now(self.route, caller, self.remote)
        };
        self.log.push(&crate::http::reply::line(&line));
    }

    pub(super) async fn catch_up(&self) {
        self.log.catch_up().await;
    }
}
