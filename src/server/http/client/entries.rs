//! Client calls of `/api/v1/entries`, and the reading of many small files.

use serde_json::json;

use super::{Client, ClientError, Lines, Reply, transport::ApiRequest};
use crate::{
    base::Kind,
    dag::DagPath,
    http::rest::entries::{EntriesRequest, EntryReply, EntrySelection},
};

/// The maximum number of entries that [`Client::entries`] collects in memory.
const MAX_ENTRIES: usize = 2_000_000;

impl Client {
    /// Streams the selected entries at `path`, one [`EntryReply`] per line.
    #[doc(hidden)]
    pub async fn entry_lines(
        &self,
        path: &str,
        select: EntrySelection,
    ) -> Result<Lines, ClientError> {
        self.post_lines(
            "/api/v1/entries",
            &EntriesRequest {
                path: path.into(),
                select,
            },
        )
        .await
    }

    #[doc(hidden)]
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
    #[doc(hidden)]
    pub async fn cat_many(&self, root: &str, cids: &[&str]) -> Result<Reply, ClientError> {
        let body = json!({"root": root, "cids": cids});
        self.send(ApiRequest::post("/api/v1/samples/read").json(&body))
            .await
    }

    /// Describes the file or folder at `path` itself.
    #[doc(hidden)]
    pub async fn entry(&self, path: &str) -> Result<EntryReply, ClientError> {
        let entry = self.entries(path, EntrySelection::Itself).await?.pop();
        entry.ok_or_else(|| ClientError::Malformed {
            reason: format!("the response has no entry for {path}"),
        })
    }
}

impl EntryReply {
    /// The address by which to request this entry, which is at `path` below `root`. Only roots are
    /// announced, so the entry's own CID is used only if the API cannot take the path.
    pub fn address(&self, root: &str, path: &[u8]) -> String {
        let full_path = str::from_utf8(path)
            .ok()
            .map(|path| format!("{root}/{path}"));
        full_path
            .filter(|full_path| DagPath::parse(full_path).is_ok())
            .unwrap_or_else(|| self.cid.clone())
    }
}
