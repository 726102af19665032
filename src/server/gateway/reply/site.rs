//! Folders as web sites: the trailing slash, `index.html` and `_redirects`.

use axum::{
    http::{StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use futures::TryStreamExt;

use ipfs_kit_base::heavy;

use super::{FoundNode, Reply, headers::Head};
use crate::gateway::{
    error::{GatewayError, Result},
    read::{NodeKind, file_bytes},
    redirects::{self, MAX_BYTES},
    request::decode_segments,
};

const INDEX: &[u8] = b"index.html";
const REDIRECTS: &[u8] = b"_redirects";
/// The cost of applying a byte of plain rules, relative to decoding it.
const RULE_COST_FACTOR: usize = 8;

impl Reply<'_> {
    /// Responds with a folder's `index.html`, or else with its listing.
    pub(super) async fn directory(&self, directory: FoundNode) -> Result<Response> {
        // Relative links need the slash. `go get` reads the page at the path of its module.
        let is_go_get = self.url.query.split('&').any(|pair| pair == "go-get=1");
        if !self.path.has_trailing_slash && !is_go_get {
            return Ok(self.redirect(
                StatusCode::MOVED_PERMANENTLY,
                &self.url.with_query(self.links().folder()),
            ));
        }

        match self.file_in(&self.path.segments, INDEX).await? {
            Some((index, _)) => {
                let head = self.head(&directory.resolved, str::to_owned);
                self.file(head, index, Some(INDEX)).await
            }
            None => self.listing(&directory).await,
        }
    }

    /// The response of the first rule that matches a missing path.
    pub(super) async fn apply_redirects(&self) -> Result<Option<Response>> {
        let Some((file, size)) = self.file_in(&[], REDIRECTS).await? else {
            return Ok(None);
        };
        if size > MAX_BYTES {
            return Err(GatewayError::Redirects(format!(
                "redirects file size cannot exceed {MAX_BYTES} bytes"
            )));
        }

        let mut pieces = file_bytes(self.reader.clone(), file.resolved.cid, 0..size);
        let mut text = Vec::new();
        while let Some(piece) = pieces.try_next().await? {
            text.extend_from_slice(&piece);
        }

        // The placeholders of a rule are compared with each other, and with its target.
        let placeholders = text.iter().filter(|byte| b":%".contains(byte)).count();
        heavy::step(text.len() * (RULE_COST_FACTOR + placeholders)).await;
        let matched = redirects::parse(&text)?.iter().find_map(|rule| {
            let target = rule.target(&self.path.segments, self.path.has_trailing_slash)?;
            Some((rule.status, target))
        });
        match matched {
            Some((status, target)) if status.is_redirection() => Ok(Some(
                self.redirect(status, &redirects::merge_query(&target, self.url.query)),
            )),
            Some((status, target)) => self.rewrite(status, &target).await.map(Some),
            None => Ok(None),
        }
    }

    /// Answers with another file of the site.
    async fn rewrite(&self, status: StatusCode, target: &str) -> Result<Response> {
        let mut names = decode_segments(target.split(['?', '#']).next().unwrap_or_default())?;
        let mut found = self.find(&names).await?;
        if found.kind.is_directory() {
            names.push(INDEX.to_vec());
            found = self.find(&names).await?;
        }

        let head = Head {
            status,
            ..self.head(&found.resolved, str::to_owned)
        };
        self.file(head, found, names.last().map(Vec::as_slice))
            .await
    }

    /// A redirect that is cached as long as the content. Without a lifetime, browsers would keep a
    /// permanent redirect after the name has changed.
    fn redirect(&self, status: StatusCode, location: &str) -> Response {
        let mut head = Head::new(status);
        head.set_url(header::LOCATION, location);
        head.set_freshness(self.freshness);
        head.with_bytes(Bytes::new())
    }

    /// The file of this name in a folder, with its size.
    async fn file_in(&self, folder: &[Vec<u8>], name: &[u8]) -> Result<Option<(FoundNode, u64)>> {
        match self.find(&[folder, &[name.to_vec()]].concat()).await {
            Ok(found) => match found.kind {
                NodeKind::File { size } => Ok(Some((found, size))),
                _ => Ok(None),
            },
            Err(GatewayError::NoEntry { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
