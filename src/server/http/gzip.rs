//! Compresses a streamed response with gzip.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::{Stream, StreamExt, stream};

use ipfs_kit_base::Kind;

use super::HttpError;

/// The default compression level, that of `gzip`.
pub(crate) const DEFAULT_LEVEL: u32 = 6;
/// The maximum number of chunks compressed in one blocking call.
const MAX_BATCH: usize = 64;

/// Compresses a stream at a level from 1 (fast) to 9 (small), on blocking threads. Only chunks that
/// are already available are buffered.
pub(super) fn pack<S>(level: u32, items: S) -> impl Stream<Item = Result<Bytes, HttpError>> + Send
where
    S: Stream<Item = Result<Bytes, HttpError>> + Send + Unpin + 'static,
{
    let encoder = GzEncoder::new(Vec::new(), Compression::new(level));
    stream::try_unfold(
        Some((items.ready_chunks(MAX_BATCH), encoder)),
        |state| async move {
            let Some((mut items, mut encoder)) = state else {
                return Ok(None);
            };

            loop {
                let Some(chunks) = items.next().await else {
                    let rest = run_blocking(move || encoder.finish()).await?;
                    return Ok(Some((Bytes::from(rest), None)));
                };

                let chunks = chunks
                    .into_iter()
                    .collect::<Result<Vec<Bytes>, HttpError>>()?;
                let (out, returned_encoder) = run_blocking(move || {
                    for chunk in chunks {
                        encoder.write_all(&chunk)?;
                    }
                    Ok((std::mem::take(encoder.get_mut()), encoder))
                })
                .await?;
                encoder = returned_encoder;

                if !out.is_empty() {
                    return Ok(Some((Bytes::from(out), Some((items, encoder)))));
                }
            }
        },
    )
}

/// Runs CPU-bound work on a blocking thread.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, HttpError> {
    let bug = |error: &dyn std::error::Error| {
        HttpError::new(
            Kind::Bug,
            format!("failed to compress the response: {error}"),
        )
    };
    ipfs_kit_base::spawn_blocking(work)
        .await
        .map_err(|e| bug(&e))?
        .map_err(|e| bug(&e))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use futures::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn compressed_data_decompresses() {
        for (level, count) in [(1, 0), (DEFAULT_LEVEL, 1), (9, 300)] {
            let pieces: Vec<Bytes> = (0..count)
                .map(|i| Bytes::from(format!("piece {i} ").repeat(i)))
                .collect();
            let items = stream::iter(pieces.clone().into_iter().map(Ok));

            let packed: Vec<Bytes> = pack(level, items).try_collect().await.unwrap();
            let mut out = Vec::new();
            flate2::read::GzDecoder::new(&packed.concat()[..])
                .read_to_end(&mut out)
                .unwrap();
            assert!(out == pieces.concat());
        }

        let broken = [
            Ok(Bytes::from_static(b"x")),
            Err(HttpError::invalid("no more")),
        ];
        let failed = pack(1, stream::iter(broken))
            .try_collect::<Vec<Bytes>>()
            .await
            .unwrap_err();
        assert_eq!(failed.message, "no more");
    }
}
