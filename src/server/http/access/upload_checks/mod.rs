//! Checks the files that callers without `admin` upload: their media types, and a scanner's verdict.
//!
//! Invariants: no byte of a file reaches the store before the file has passed; a route that could
//! keep other content is refused ([`routes`]); a CID is pinned only if its upload has passed, or if
//! the node pins it already. Start reading at [`UploadChecks::file`].

mod routes;
mod scanner;

use std::{convert::Infallible, io, num::NonZeroUsize, sync::Arc};

use axum::{
    extract::{FromRequestParts, Request},
    http::request::Parts,
};
use bytes::Bytes;
use futures::{
    Stream, StreamExt, TryStreamExt,
    future::Either,
    stream::{self, BoxStream},
};
use lru::LruCache;
use parking_lot::Mutex;

use ipfs_kit_base::{Cid, Hash, Kind, heavy};
use ipfs_kit_config::AccessOptions;
use ipfs_kit_ipfs::content::{ContentError, PinType};
use ipfs_kit_node::{
    Node,
    upload::media_type::{self, SNIFF_BYTES},
};

use super::refusal::Refusal;
use crate::http::{HttpError, Route, route::Input};
use scanner::Scanner;

/// How many roots of checked uploads are remembered, so that they can be pinned or pushed.
const MAX_ROOTS: NonZeroUsize = NonZeroUsize::new(100_000).unwrap();
/// The type by which `api.allowed_types` lists symbolic links.
const SYMLINK_TYPE: &str = "inode/symlink";

/// The checks of one API.
pub(super) struct Checker {
    /// Empty if every type is allowed.
    allowed_types: Vec<String>,
    scanner: Option<Scanner>,
    passed_roots: Mutex<LruCache<Cid, ()>>,
}

impl Checker {
    /// `None` if both checks are off.
    pub(super) fn new(node: &Node, options: &AccessOptions) -> Option<Arc<Checker>> {
        options.checks_uploads().then(|| {
            Arc::new(Checker {
                allowed_types: options.allowed_types.clone(),
                scanner: Scanner::new(&options.scanner, node.repo()),
                passed_roots: Mutex::new(LruCache::new(MAX_ROOTS)),
            })
        })
    }

    pub(crate) fn scanner_fault(&self) -> ScannerFault {
        ScannerFault(self.scanner.as_ref().and_then(Scanner::fault))
    }

    /// Refuses a request that could keep unchecked content. The handler of any other gets the
    /// checks.
    pub(super) fn admit(
        self: &Arc<Self>,
        route: &Route,
        request: &mut Request,
    ) -> Result<(), Refusal> {
        routes::admit(route)?;

        // Two files can have one SHA-1 hash, so the CID of a checked file could name another.
        let query = request.uri().query().unwrap_or_default();
        let is_weak = url::form_urlencoded::parse(query.as_bytes())
            .any(|(name, value)| name == "hash" && matches!(Hash::parse(&value), Ok(Hash::Sha1)));
        if is_weak {
            return Err(Refusal::Unchecked("the hash function sha1"));
        }

        let checks = UploadChecks(Some(self.clone()));
        request.extensions_mut().insert(checks);
        Ok(())
    }

    async fn check_file<'a>(
        &self,
        name: &[u8],
        mut pieces: BoxStream<'a, io::Result<Bytes>>,
    ) -> Result<BoxStream<'a, io::Result<Bytes>>, HttpError> {
        let mut start = Vec::new();
        while start.len() < SNIFF_BYTES
            && let Some(piece) = pieces.try_next().await.map_err(ContentError::Input)?
        {
            start.extend_from_slice(&piece);
        }
        self.check_type(name, media_type::sniff(&start))?;

        let whole = stream::iter([Ok(start.into())]).chain(pieces).boxed();
        self.scan(name, whole).await
    }

    fn check_type(&self, name: &[u8], found: &str) -> Result<(), HttpError> {
        let found = found.split(';').next().unwrap_or(found);
        let matches = |allowed: &String| match allowed.strip_suffix('*') {
            Some(family) => found.starts_with(family),
            None => found == allowed,
        };
        if self.allowed_types.is_empty() || self.allowed_types.iter().any(matches) {
            return Ok(());
        }

        let allowed = self.allowed_types.join(", ");
        let reason = format!("its type is {found}, and `api.allowed_types` has only {allowed}");
        Err(refused(name, &reason))
    }

    async fn scan<'a>(
        &self,
        name: &[u8],
        pieces: BoxStream<'a, io::Result<Bytes>>,
    ) -> Result<BoxStream<'a, io::Result<Bytes>>, HttpError> {
        match &self.scanner {
            Some(scanner) => scanner.scan(name, pieces).await,
            None => Ok(pieces),
        }
    }
}

/// The checks that apply to a request: none if they are off, or if the caller has `admin`.
#[derive(Clone, Default)]
pub struct UploadChecks(Option<Arc<Checker>>);

impl UploadChecks {
    /// The bytes of a file, once the file has passed.
    pub async fn file<'a, S: Stream<Item = io::Result<Bytes>> + Send + 'a>(
        &self,
        name: &[u8],
        pieces: S,
    ) -> Result<Either<S, BoxStream<'a, io::Result<Bytes>>>, HttpError> {
        let Some(checker) = &self.0 else {
            return Ok(Either::Left(pieces));
        };
        let checking = checker.check_file(name, pieces.fuse().boxed());
        Ok(Either::Right(Box::pin(checking).await?))
    }

    /// Fails unless a symbolic link passes. The gateway serves its target as a file's content.
    pub async fn symlink(&self, name: &[u8], target: &[u8]) -> Result<(), HttpError> {
        let Some(checker) = &self.0 else {
            return Ok(());
        };
        checker.check_type(name, SYMLINK_TYPE)?;

        let pieces = stream::iter([Ok(Bytes::copy_from_slice(target))]).boxed();
        Box::pin(checker.scan(name, pieces)).await.map(drop)
    }

    /// Records that all files below `root` have passed.
    pub fn remember(&self, root: Cid) {
        if let Some(checker) = &self.0 {
            checker.passed_roots.lock().put(as_v1(root), ());
        }
    }

    /// Fails unless keeping `root`, or a path below it, keeps no new unchecked content.
    pub async fn root(&self, node: &Node, root: Cid) -> Result<(), HttpError> {
        let Some(checker) = &self.0 else {
            return Ok(());
        };
        heavy::step(0).await;

        // The codec counts: with another one, the bytes of a checked file could be links.
        let has_passed = checker.passed_roots.lock().contains(&as_v1(root));
        if has_passed {
            return Ok(());
        }
        let pin = node.content().pinned(&root)?;
        if pin.is_some_and(|pin| pin.kind == PinType::Recursive) {
            return Ok(());
        }

        let message = format!(
            "{root} is refused: this node checks uploads, and has neither checked it recently nor \
             pinned it; upload the files with `ipfs-kit add -r PATH`, or use an admin token"
        );
        Err(HttpError::new(Kind::Denied, message))
    }

    /// Fails if the checks apply. `what` is the subject of the error message.
    pub fn forbid(&self, what: &'static str) -> Result<(), HttpError> {
        match self.0 {
            Some(_) => Err(Refusal::Unchecked(what).error()),
            None => Ok(()),
        }
    }
}

impl Input for UploadChecks {}

impl FromRequestParts<Node> for UploadChecks {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Node) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

/// Why the scanner cannot run, if there is one.
#[derive(Clone, Default)]
pub(crate) struct ScannerFault(pub Option<String>);

impl Input for ScannerFault {}

impl FromRequestParts<Node> for ScannerFault {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Node) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

fn as_v1(cid: Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}

/// The error for a file that has not passed.
fn refused(name: &[u8], reason: &str) -> HttpError {
    let file = match name {
        [] => "the file".to_owned(),
        _ => format!("{:?}", String::from_utf8_lossy(name)),
    };
    HttpError::new(Kind::Denied, format!("{file} is refused: {reason}"))
}
