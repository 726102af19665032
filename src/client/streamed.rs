//! [`FolderStream`]: adds a folder whose files come from somewhere else than the local disk.

use std::io;

use axum::body::Body;
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::dag::unixfs::Attributes;

use super::{
    AddOptions, Client, ClientError,
    content::last_root,
    upload::{boundary, head},
};

const QUEUED_PIECES: usize = 4;
const ROOT: &str = "content";

/// The sending side of an add. The files of a folder must follow each other. Dropping it before
/// [`FolderStream::finish`] fails the add.
pub struct FolderStream {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    boundary: String,
    /// The names of the folders that contain the last file, beginning with the root.
    open: Vec<String>,
}

impl FolderStream {
    /// Begins the next file, and the folders above it.
    pub async fn begin_file(&mut self, path: &str) {
        let mut names = vec![ROOT];
        names.extend(path.split('/'));
        let folders = &names[..names.len() - 1];

        let pairs = self.open.iter().zip(folders);
        let shared = pairs.take_while(|(open, name)| open == name).count();
        for depth in shared..folders.len() {
            let is_first = self.open.is_empty() && depth == 0;
            let folder = folders[..=depth].join("/");
            self.begin_part(&folder, "application/x-directory", is_first)
                .await;
        }
        self.open = folders.iter().map(|name| name.to_string()).collect();

        let file = names.join("/");
        self.begin_part(&file, "application/octet-stream", false)
            .await;
    }

    async fn begin_part(&self, name: &str, kind: &str, is_first: bool) {
        let attributes = Attributes::default();
        let head = head(&self.boundary, name.as_bytes(), &attributes, kind, is_first);
        self.write(head.into()).await;
    }

    /// Sends bytes of the current file. If the add has failed, this waits for ever, so that the
    /// caller gets the add's own error.
    pub async fn write(&self, bytes: Bytes) {
        if self.pieces.send(Ok(bytes)).await.is_err() {
            std::future::pending().await
        }
    }

    pub async fn finish(self) {
        let end = format!("\r\n--{}--\r\n", self.boundary);
        self.write(end.into()).await;
    }
}

impl Client {
    /// Begins to add a folder of one file at least. The future sends it, and returns its CID.
    #[doc(hidden)]
    pub fn add_streamed(
        &self,
        options: &AddOptions,
    ) -> (
        FolderStream,
        impl Future<Output = Result<String, ClientError>>,
    ) {
        let boundary = boundary();
        let (pieces, queue) = mpsc::channel(QUEUED_PIECES);

        let mut request = options.request().with("roots-only", true);
        request.body = Body::from_stream(ReceiverStream::new(queue));
        request.content_type = Some(format!("multipart/form-data; boundary={boundary}"));
        let adding = async { last_root(self.send_unbounded(request).await?, None).await };

        let stream = FolderStream {
            pieces,
            boundary,
            open: Vec::new(),
        };
        (stream, adding)
    }
}
