//! The audit log: a JSON line for each request that may have changed something, and each that lacked its scope.
//!
//! Lines are written in batches on a blocking thread, because an append can wait for the block store's syncs.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    http::{StatusCode, Uri},
};
use http_body_util::BodyExt;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value};

use super::{Caller, credentials::redact};
use crate::{
    base::{self, Tasks, time},
    http::route::{BODY_LIMIT_BYTES, RequestBody, Route},
    web::{Connection, Remote},
};

const FILE: &str = "audit.log";
/// The size at which the file is rotated.
const FILE_BYTES: u64 = 16 << 20;
const OLD_FILES: u32 = 4;
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// With more unwritten, requests wait for the disk.
const MAX_PENDING_BYTES: usize = 1 << 20;
/// The most items of a list, and characters of a text, in a line.
const MAX_ITEMS: usize = 16;
const MAX_CHARS: usize = 200;

/// The options and keys that say what a request is about. Others may hold secrets.
const SUBJECTS: &[&str] = &[
    "agree", "cids", "cluster", "id", "input", "key", "kind", "member", "name", "over", "peer", "pin-name", "proposal",
    "revision", "role", "scopes", "to-files",
];

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct AuditLog {
    path: PathBuf,
    tasks: Tasks,
    pending: Mutex<Vec<u8>>,
    /// Locked during a write, which keeps the batches in order.
    last_write_failed: Mutex<bool>,
}

impl AuditLog {
    pub fn new(repo: &Path, tasks: Tasks) -> Arc<AuditLog> {
        Arc::new(AuditLog {
            path: repo.join(FILE),
            tasks,
            pending: Mutex::default(),
            last_write_failed: Mutex::default(),
        })
    }

    /// Starts the line of a request, and copies its JSON body as the handler reads it.
    pub fn begin(self: &Arc<Self>, route: &'static Route, caller: &Caller, request: &mut Request) -> Entry {
        let body = matches!(route.body, Some(RequestBody::Json(_))).then(Arc::<Mutex<Vec<u8>>>::default);
        if let Some(copy) = body.clone() {
            let copying = std::mem::take(request.body_mut()).map_frame(move |frame| {
                let mut copy = lock(&copy);
                if let Some(data) = frame.data_ref().filter(|_| copy.len() < BODY_LIMIT_BYTES) {
                    copy.extend_from_slice(data);
                }
                frame
            });
            *request.body_mut() = Body::new(copying);
        }
        let remote = request.extensions().get::<Connection>().map(|connection| connection.remote);
        Entry {
            log: self.clone(),
            route,
            caller: caller.clone(),
            remote,
            uri: request.uri().clone(),
            body,
            status: None,
        }
    }

    pub fn is_behind(&self) -> bool {
        lock(&self.pending).len() > MAX_PENDING_BYTES
    }

    /// Writes the pending lines.
    pub async fn flush(self: &Arc<Self>) {
        let log = self.clone();
        let _ = base::spawn_blocking(move || log.write_pending()).await;
    }

    fn push(self: &Arc<Self>, line: &[u8]) {
        let mut pending = lock(&self.pending);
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

    /// A failure does not fail requests: on a full disk they are needed to free space.
    fn write_pending(&self) {
        let mut failed = lock(&self.last_write_failed);
        let lines = std::mem::take(&mut *lock(&self.pending));
        if lines.is_empty() {
            return;
        }
        let written = append(&self.path, &lines, FILE_BYTES);
        if let (Err(error), false) = (&written, *failed) {
            tracing::error!(%error, file = %self.path.display(), "the audit log loses lines until it can be written");
        }
        *failed = written.is_err();
    }
}

/// Opens the file anew each time, so that other programs can move it away.
fn append(path: &Path, lines: &[u8], rotate_at: u64) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|file| file.len() >= rotate_at) {
        let old = |number: u32| path.with_extension(format!("log.{number}"));
        for number in (1..OLD_FILES).rev().filter(|number| old(*number).exists()) {
            fs::rename(old(number), old(number + 1))?;
        }
        fs::rename(path, old(1))?;
    }
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    let whole = file.metadata()?.len();
    file.write_all(lines).inspect_err(|_| drop(file.set_len(whole)))
}

/// A request in progress. It is logged when dropped, so that a caller cannot avoid the log by disconnecting.
pub(super) struct Entry {
    log: Arc<AuditLog>,
    route: &'static Route,
    caller: Caller,
    remote: Option<Remote>,
    uri: Uri,
    body: Option<Arc<Mutex<Vec<u8>>>>,
    status: Option<StatusCode>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    token: Option<&'a str>,
    from: String,
    method: &'a str,
    path: &'a str,
    subject: Map<String, Value>,
    status: Option<u16>,
}

impl Entry {
    pub fn end(mut self, status: StatusCode) {
        self.status = Some(status);
    }

    fn subject(&self) -> Map<String, Value> {
        let body = self.body.as_ref().and_then(|body| serde_json::from_slice(&lock(body)).ok());
        let mut subject: Map<String, Value> = body.unwrap_or_default();
        subject.retain(|key, _| SUBJECTS.contains(&key.as_str()));
        let mut args = Vec::new();
        for (name, value) in url::form_urlencoded::parse(self.uri.query().unwrap_or_default().as_bytes()) {
            // Parameters that the handler ignores must not pass for the subject.
            let is_read = self.route.params.iter().any(|param| param.name == name);
            if is_read && name == "arg" && (args.is_empty() || !self.route.has_secret_args) {
                args.push(Value::from(value));
            } else if is_read && SUBJECTS.contains(&&*name) {
                subject.insert(name.into_owned(), value.into());
            }
        }
        if !args.is_empty() {
            subject.insert("arg".into(), args.into());
        }
        subject.values_mut().for_each(|value| *value = abridged(value));
        subject
    }
}

/// A value of bounded size, without secrets.
fn abridged(value: &Value) -> Value {
    let item = |value: &Value| match value {
        Value::String(text) => Value::String(redact(text).chars().take(MAX_CHARS).collect()),
        Value::Array(_) | Value::Object(_) => Value::Null,
        plain => plain.clone(),
    };
    let Value::Array(items) = value else { return item(value) };
    let more = (items.len() > MAX_ITEMS).then(|| Value::String(format!("and {} more", items.len() - MAX_ITEMS)));
    items.iter().take(MAX_ITEMS).map(item).chain(more).collect()
}

impl Drop for Entry {
    fn drop(&mut self) {
        let line = Line {
            time: format!("{:.3}", Timestamp::from_millisecond(time::unix_ms() as i64).unwrap_or_default()),
            token: self.caller.name(),
            from: match self.remote {
                Some(Remote::Tcp(address)) => address.ip().to_canonical().to_string(),
                Some(Remote::Unix { .. }) => "socket".into(),
                None => "process".into(),
            },
            method: self.route.method.as_str(),
            path: self.uri.path(),
            subject: self.subject(),
            status: self.status.map(|status| status.as_u16()),
        };
        self.log.push(&crate::http::reply::line(&line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_files() {
        let folder = tempfile::tempdir().unwrap();
        for digit in b"0123456789abc" {
            append(&folder.path().join(FILE), &[*digit], 2).unwrap();
        }
        let read = |suffix| fs::read_to_string(folder.path().join(format!("{FILE}{suffix}"))).unwrap_or_default();
        assert_eq!(["", ".1", ".2", ".3", ".4", ".5"].map(read), ["c", "ab", "89", "67", "45", ""]);
    }
}
