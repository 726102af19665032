//! Client calls of `/api/v2/entries`, and the reading of many small files.

use serde_json::json;

use ipfs_kit_base::Kind;
use ipfs_kit_server::http::rest::entries::{EntriesRequest, EntryReply, EntrySelection};

use super::{Client, ClientError, Reply};
use crate::{route::Items, routes};

/// The maximum number of entries that [`Client::entries`] collects in memory.
const MAX_ENTRIES: usize = 2_000_000;

#[doc(hidden)]
impl Client {
    /// Streams the selected entries at `path`, one [`EntryReply`] per line.
    pub async fn entry_lines(
        &self,
        path: &str,
        select: EntrySelection,
    ) -> Result<Items<EntryReply>, ClientError> {
        self.post(
            routes::ENTRIES,
            &EntriesRequest {
                path: path.into(),
                select,
            },
        )
        .await
    }

    pub async fn entries(
        &self,
        path: &str,
        select: EntrySelection,
    ) -> Result<Vec<EntryReply>, ClientError> {
        let mut lines = self.entry_lines(path, select).await?;
        let mut entries = Vec::new();
        while let Some(entry) = lines.next().await? {
            if entries.len() == MAX_ENTRIES {
                let message = format!("{path} has more than {MAX_ENTRIES} entries");
                return Err(ClientError::Refused {
                    kind: Kind::Invalid,
                    message,
                });
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Streams the bytes of these files below the CID `root`, one after another.
    pub async fn cat_many(&self, root: &str, cids: &[&str]) -> Result<Reply, ClientError> {
        let body = json!({"root": root, "cids": cids});
        self.send(routes::SAMPLES_READ.request().json(&body)).await
    }

    /// Describes the file or folder at `path` itself.
    pub async fn entry(&self, path: &str) -> Result<EntryReply, ClientError> {
        let entry = self.entries(path, EntrySelection::Itself).await?.pop();
        entry.ok_or_else(|| ClientError::Malformed {
            reason: format!("the response has no entry for {path}"),
        })
    }
}
