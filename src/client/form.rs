//! Sends files as a multipart form of unnamed parts, streamed while they are read. For `add` see
//! `upload.rs`.

use std::{
    fs,
    io::{ErrorKind, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::dag::unixfs::Attributes;
use ipfs_kit_ipfs::content::local::CheckedFile;

use super::{
    ApiRequest, Client, ClientError, Reply,
    upload::{boundary, head},
};

/// Bytes read at a time.
const PIECE_BYTES: usize = 256 * 1024;
/// The queue of pieces between the reading thread and the connection.
const QUEUED_PIECES: usize = 4;

/// Why reading ended early.
enum ReadError {
    Failed(ClientError),
    Cancelled,
}

impl Client {
    /// Sends files (`-` = standard input) with a request and waits for the start of the response.
    /// Calls `progress` with the bytes read so far. The time limit applies to each pause without
    /// progress.
    pub(super) async fn send_files(
        &self,
        mut request: ApiRequest,
        paths: &[PathBuf],
        mut progress: impl FnMut(u64),
    ) -> Result<Reply, ClientError> {
        let boundary = boundary();
        let (pieces, queue) = mpsc::channel(QUEUED_PIECES);
        let (count, mut counted) = watch::channel(0u64);
        let failure: Arc<Mutex<Option<ClientError>>> = Arc::default();

        let reader_boundary = boundary.clone();
        let reader_failure = failure.clone();
        let paths = paths.to_vec();
        // File I/O blocks. The thread ends with the files, or when the receiver of its pieces is
        // dropped.
        ipfs_kit_base::spawn_blocking(move || {
            match read(&paths, &reader_boundary, &pieces, &count) {
                Ok(()) | Err(ReadError::Cancelled) => {}
                Err(ReadError::Failed(error)) => {
                    let text = error.to_string();
                    *reader_failure.lock() = Some(error);
                    let _ = pieces.blocking_send(Err(std::io::Error::other(text)));
                }
            }
        });

        request.body = Body::from_stream(ReceiverStream::new(queue));
        request.content_type = Some(format!("multipart/form-data; boundary={boundary}"));
        let sending = self.send_unbounded(request);
        tokio::pin!(sending);
        let mut watching = true;
        let outcome = loop {
            let done = *counted.borrow_and_update();
            progress(done);
            tokio::select! {
                outcome = &mut sending => break outcome,
                changed = counted.changed(), if watching => watching = changed.is_ok(),
                error = super::content::stalled(self.limit) => break Err(error),
            }
        };

        progress(*counted.borrow());
        // A local read error is the cause of the broken request.
        match failure.lock().take() {
            Some(error) => Err(error),
            None => outcome,
        }
    }
}

/// Reads the files into `pieces` as the parts of a form, and reports their bytes to `count`.
fn read(
    paths: &[PathBuf],
    boundary: &str,
    pieces: &mpsc::Sender<Result<Bytes, std::io::Error>>,
    count: &watch::Sender<u64>,
) -> Result<(), ReadError> {
    let send = |bytes: Vec<u8>| {
        pieces
            .blocking_send(Ok(bytes.into()))
            .map_err(|_| ReadError::Cancelled)
    };

    let mut done = 0;
    for (i, path) in paths.iter().enumerate() {
        send(head(
            boundary,
            b"",
            &Attributes::default(),
            "application/octet-stream",
            i == 0,
        ))?;

        let stdin = path.as_os_str() == "-";
        let name: &Path = if stdin {
            Path::new("standard input")
        } else {
            path
        };
        let fail = |e: std::io::Error| ReadError::Failed(ClientError::file(name, &e));
        let mut file = (!stdin)
            .then(|| CheckedFile::new(fs::File::open(path)?, None))
            .transpose()
            .map_err(fail)?;
        let from: &mut dyn Read = match &mut file {
            Some(file) => file,
            None => &mut std::io::stdin(),
        };

        loop {
            let mut piece = vec![0; PIECE_BYTES];
            match from.read(&mut piece) {
                Ok(0) => break,
                Ok(n) => {
                    piece.truncate(n);
                    send(piece)?;
                    done += n as u64;
                    count.send_replace(done);
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(fail(e)),
            }
        }
        file.map_or(Ok(()), CheckedFile::verify).map_err(fail)?;
    }

    send(format!("\r\n--{boundary}--\r\n").into_bytes())
}

#[cfg(test)]
mod tests {
    use std::{io::Write, net::TcpListener};

    use super::*;
    use crate::{AddOptions, ImportOptions};

    /// More than the queue and the connection's buffer take before the request is sent.
    const BYTES: u64 = 2 * 1024 * 1024;

    /// Answers one request at its end, and returns when the client has closed the connection.
    fn answer(api: &TcpListener) {
        let mut stream = api.accept().unwrap().0;
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n0\r\n\r\n") {
            let mut piece = [0; 65_536];
            let count = stream.read(&mut piece).unwrap();
            request.extend_from_slice(&piece[..count]);
        }

        let body = "{\"Name\":\"\",\"Hash\":\"bafkqaaa\"}\n";
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
        let _ = stream.read_to_end(&mut request);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_last_progress_of_an_upload_has_all_its_bytes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(BYTES).unwrap();
        let paths = [file.path().to_owned()];

        for round in 0..40 {
            let api = TcpListener::bind("127.0.0.1:0").unwrap();
            let client = Client::connect(&api.local_addr().unwrap().to_string()).unwrap();
            let mut server = Some(std::thread::spawn(move || answer(&api)));
            let mut last = 0;
            let progress = |done| {
                last = done;
                // The response comes while a slow terminal takes the line.
                if let Some(server) = server.take_if(|_| done > BYTES * 3 / 4) {
                    server.join().unwrap();
                }
            };

            if round % 2 == 0 {
                client
                    .dag_import(
                        &paths,
                        ImportOptions {
                            pin_roots: false,
                            stats: false,
                        },
                        progress,
                    )
                    .await
                    .unwrap();
            } else {
                client
                    .add(&paths[0], &AddOptions::default(), progress)
                    .await
                    .unwrap();
            }
            assert_eq!(last, BYTES, "round {round}");
        }
    }
}
