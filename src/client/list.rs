//! The client call `ls`.

use std::collections::VecDeque;

use ipfs_kit_server::http::model::{LsLink, LsReply};

use super::{Client, ClientError, Lines, args::WithArgs};
use crate::routes;

/// A streamed directory listing.
pub struct Listing {
    lines: Lines,
    ready: VecDeque<(String, LsLink)>,
}

impl Client {
    /// Lists the directories at CIDs or paths, one after the other, in the order in which the node
    /// finds the entries. Without `resolve`, entries have no type and size, and their blocks need
    /// not be read.
    pub async fn ls(&self, paths: &[String], resolve: bool) -> Result<Listing, ClientError> {
        let request = routes::LS
            .request()
            .with("stream", true)
            .with("resolve-type", resolve)
            .with("size", resolve);
        Ok(Listing {
            lines: self.send(request.args(paths)).await?.lines(),
            ready: VecDeque::new(),
        })
    }
}

impl Listing {
    /// The next entry with the requested path of its directory; `None` at the end. An empty
    /// directory yields nothing.
    pub async fn next(&mut self) -> Result<Option<(String, LsLink)>, ClientError> {
        while self.ready.is_empty() {
            let Some(reply) = self.lines.next::<LsReply>().await? else {
                return Ok(None);
            };
            for object in reply.objects {
                self.ready.extend(
                    object
                        .links
                        .into_iter()
                        .map(|link| (object.hash.clone(), link)),
                );
            }
        }
        Ok(self.ready.pop_front())
    }
}
