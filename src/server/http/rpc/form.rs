//! Multipart forms with backpressure: the body is read no faster than its parts are consumed.
//!
//! The parser (multer 3.1) reads all available bytes of the body at every poll and buffers them, so
//! an upload of many small files would end up in memory. It also reports a body as truncated when
//! its last bytes and its end arrive in one poll. [`BodyGate`] avoids both: it passes one piece at
//! a time, when the parser needs more.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use axum::{
    body::Body,
    extract::{
        FromRequest, FromRequestParts, Multipart, OptionalFromRequest, Request,
        multipart::{Field, MultipartError},
    },
    http::HeaderMap,
};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};

use ipfs_kit_base::heavy;

use crate::http::{HttpError, access::FormArgs, params::Params};

/// The maximum number of bytes before a part begins; the parser buffers them.
const MAX_PREAMBLE_BYTES: usize = 1 << 20;

/// The maximum number of arguments in a form; more than the CIDs that fit the body limit.
const MAX_ARGS: usize = 400_000;
/// The longest argument in a form, as in a URL.
const MAX_ARG_BYTES: usize = 64 * 1024;

/// Controls when the parser may read the next piece of the body.
#[derive(Default)]
struct BodyGate {
    state: AtomicU8,
    /// Bytes passed to the parser.
    passed: AtomicUsize,
}

/// The parser gets no more data until it has used up its buffer.
const CLOSED: u8 = 0;
/// The next piece may pass, and closes the gate.
const OPEN: u8 = 1;
/// The gate was open and the body had no data yet; the body wakes the reader.
const STARVED: u8 = 2;

impl BodyGate {
    /// Wraps a body.
    fn wrap(self: &Arc<Self>, body: Body) -> Body {
        let gate = self.clone();
        let mut body = body.into_data_stream();
        Body::from_stream(stream::poll_fn(move |cx| {
            if gate.state.load(Ordering::Relaxed) == CLOSED {
                return Poll::Pending;
            }

            let piece = body.poll_next_unpin(cx);
            gate.state.store(
                if piece.is_ready() { CLOSED } else { STARVED },
                Ordering::Relaxed,
            );
            if let Poll::Ready(Some(Ok(bytes))) = &piece {
                gate.passed.fetch_add(bytes.len(), Ordering::Relaxed);
            }
            piece
        }))
    }

    /// Polls `read` on the buffered pieces, and opens the gate only while it is pending.
    fn poll_read<T>(
        &self,
        cx: &mut Context<'_>,
        mut read: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.state.store(CLOSED, Ordering::Relaxed);
        loop {
            let result = read(cx);
            if result.is_ready() || self.state.swap(OPEN, Ordering::Relaxed) != CLOSED {
                return result;
            }
        }
    }
}

/// A multipart form; empty when the request has none.
pub struct Form {
    parts: Option<Multipart>,
    gate: Arc<BodyGate>,
}

impl Form {
    /// The next part; skips the rest of the one before.
    pub(crate) async fn next_part(&mut self) -> Result<Option<Part<'_>>, HttpError> {
        let Form {
            parts: Some(parts),
            gate,
        } = self
        else {
            return Ok(None);
        };
        heavy::step(0).await;

        let mut next = pin!(parts.next_field());
        gate.passed.store(0, Ordering::Relaxed);
        let mut read = |cx: &mut Context<'_>| match next.as_mut().poll(cx) {
            Poll::Pending if gate.passed.load(Ordering::Relaxed) > MAX_PREAMBLE_BYTES => {
                Poll::Ready(Err(HttpError::usage(
                    "failed to read the form: no part begins within 1 MiB; check that the boundary \
                     matches the Content-Type header",
                )))
            }
            field => field.map_err(form_error),
        };

        let field = poll_fn(|cx| gate.poll_read(cx, &mut read)).await?;
        Ok(field.map(|field| Part {
            field,
            gate: gate.clone(),
        }))
    }

    /// The bytes of the next part, the required argument `what`.
    pub async fn file(&mut self, what: &str) -> Result<Bytes, HttpError> {
        self.next_part()
            .await?
            .ok_or_else(|| missing(what))?
            .bytes()
            .await
    }
}

impl<S: Send + Sync> FromRequest<S> for Form {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Form, HttpError> {
        let gate = Arc::<BodyGate>::default();
        let request = request.map(|body| gate.wrap(body));
        match <Multipart as OptionalFromRequest<S>>::from_request(request, state).await {
            Ok(parts) => Ok(Form { parts, gate }),
            Err(error) => Err(HttpError::usage(format!(
                "failed to read the form: {}",
                error.body_text()
            ))),
        }
    }
}

/// The error for a missing file argument.
pub(super) fn missing(what: &str) -> HttpError {
    HttpError::usage(format!(
        "file argument '{what}' is required; send it as multipart/form-data"
    ))
}

/// The query parameters with all arguments. Kubo's clients send arguments from standard input as
/// the lines of a file, and the first of them in the query.
pub struct Args(pub Params);

impl<S: Send + Sync> FromRequest<S> for Args {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Args, HttpError> {
        let (mut head, body) = request.into_parts();
        let Ok(mut params) = Params::from_request_parts(&mut head, state).await;
        let audited = head.extensions.remove::<FormArgs>();

        let mut form = Form::from_request(Request::from_parts(head, body), state).await?;
        if let Some(part) = form.next_part().await? {
            add_lines(&mut params, &part.bytes().await?)?;
        }
        if let Some(audited) = audited {
            audited.record(&params);
        }
        Ok(Args(params))
    }
}

/// Appends the lines of a file to the arguments.
fn add_lines(params: &mut Params, file: &[u8]) -> Result<(), HttpError> {
    let text = String::from_utf8_lossy(file);
    for (index, line) in text.lines().enumerate() {
        if index == MAX_ARGS {
            return Err(HttpError::usage(format!(
                "more than {MAX_ARGS} arguments; split them over several requests"
            )));
        }
        if line.len() > MAX_ARG_BYTES {
            return Err(HttpError::usage(format!(
                "argument {} is longer than {MAX_ARG_BYTES} bytes",
                index + 1
            )));
        }

        let arg = line.trim();
        if !arg.is_empty() {
            params.add_args(std::iter::once(arg));
        }
    }
    Ok(())
}

/// A part of a form.
pub(crate) struct Part<'a> {
    field: Field<'a>,
    gate: Arc<BodyGate>,
}

impl<'a> Part<'a> {
    pub(crate) fn headers(&self) -> &HeaderMap {
        self.field.headers()
    }

    /// The media type, in lower case and without parameters.
    pub(crate) fn media_type(&self) -> Option<String> {
        let kind = self.field.content_type()?.split(';').next()?;
        Some(kind.trim().to_ascii_lowercase())
    }

    /// The next bytes.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        self.try_next().await.map_err(form_error)
    }

    /// All bytes, within the body limit of the request. The caller may decode them at once.
    pub(crate) async fn bytes(mut self) -> Result<Bytes, HttpError> {
        let first = self.chunk().await?.unwrap_or_default();
        let Some(second) = self.chunk().await? else {
            heavy::step(first.len()).await;
            return Ok(first);
        };

        let mut out = Vec::from(first);
        out.extend_from_slice(&second);
        while let Some(piece) = self.chunk().await? {
            out.extend_from_slice(&piece);
        }
        heavy::step(out.len()).await;
        Ok(out.into())
    }

    /// The bytes as a stream.
    pub(crate) fn pieces(self) -> impl Stream<Item = std::io::Result<Bytes>> + Send + use<'a> {
        self.map_err(|e| std::io::Error::other(e.body_text()))
    }
}

impl Stream for Part<'_> {
    type Item = Result<Bytes, MultipartError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Part { field, gate } = &mut *self;
        let piece = ready!(gate.poll_read(cx, |cx| field.poll_next_unpin(cx)));
        Poll::Ready(piece)
    }
}

/// The error of a malformed form.
fn form_error(error: MultipartError) -> HttpError {
    HttpError::usage(format!("failed to read the form: {}", error.body_text()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    const PARTS: usize = 1000;

    fn request(body: Body) -> Request {
        let head = Request::builder()
            .method("POST")
            .header("content-type", "multipart/form-data; boundary=b");
        head.body(body).unwrap()
    }

    async fn form(body: Body) -> Form {
        <Form as FromRequest<()>>::from_request(request(body), &())
            .await
            .unwrap()
    }

    /// A body that is pending at the first poll and complete at the second.
    fn late() -> Body {
        let mut polls = 0;
        Body::from_stream(stream::poll_fn(move |cx| {
            polls += 1;
            match polls {
                1 => {
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                2 => {
                    let form = "--b\r\ncontent-disposition: form-data; name=\"file\"\r\n\r\n\
                        bytes\r\n--b--\r\n";
                    Poll::Ready(Some(Ok::<_, std::io::Error>(form)))
                }
                _ => Poll::Ready(None),
            }
        }))
    }

    #[tokio::test]
    async fn a_form_arriving_between_two_polls_is_read() {
        let mut bare = <Multipart as FromRequest<()>>::from_request(request(late()), &())
            .await
            .unwrap();
        assert!(
            bare.next_field().await.is_err(),
            "multer is fixed: the end of a body needs no workaround"
        );

        let mut form = form(late()).await;
        assert_eq!(
            form.next_part()
                .await
                .unwrap()
                .unwrap()
                .bytes()
                .await
                .unwrap(),
            "bytes"
        );
        assert!(form.next_part().await.unwrap().is_none());
    }

    /// A form with [`PARTS`] parts, one per piece, and the number of pieces read.
    fn many() -> (Body, Arc<AtomicUsize>) {
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = taken.clone();
        let pieces = stream::iter(0..=PARTS).map(move |n| {
            counted.store(n + 1, Ordering::Relaxed);
            let last = if n == PARTS {
                "--\r\n".to_owned()
            } else {
                format!("\r\na: b\r\n\r\nthis is {n}\r\n")
            };
            Ok::<_, std::io::Error>(format!("--b{last}"))
        });
        (Body::from_stream(pieces), taken)
    }

    #[tokio::test]
    async fn the_body_is_read_no_faster_than_its_parts() {
        let (body, taken) = many();
        let mut bare = <Multipart as FromRequest<()>>::from_request(request(body), &())
            .await
            .unwrap();
        assert!(bare.next_field().await.unwrap().is_some());
        assert_eq!(
            taken.load(Ordering::Relaxed),
            PARTS + 1,
            "multer is fixed: a form needs no gate"
        );

        let (body, taken) = many();
        let mut form = form(body).await;
        for n in 0..PARTS {
            let part = form.next_part().await.unwrap().unwrap();
            assert!(taken.load(Ordering::Relaxed) <= n + 1);
            // Unread parts are skipped.
            if n % 3 != 0 {
                assert_eq!(part.bytes().await.unwrap(), format!("this is {n}"));
                assert!(taken.load(Ordering::Relaxed) <= n + 2);
            }
        }
        assert!(form.next_part().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn a_form_without_its_boundary_is_not_buffered() {
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = taken.clone();
        let pieces = stream::iter(0..1000).map(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(vec![b'x'; 1 << 16])
        });

        let mut form = form(Body::from_stream(pieces)).await;
        let refused = form.next_part().await.err().unwrap().to_string();
        assert!(
            refused.contains("boundary") && taken.load(Ordering::Relaxed) < 20,
            "{refused}, {taken:?}"
        );
    }

    #[tokio::test]
    async fn a_form_arriving_byte_by_byte_is_read() {
        let (body, _) = many();
        let bytes = body
            .into_data_stream()
            .map_ok(|piece| piece.to_vec())
            .try_concat()
            .await
            .unwrap();
        let slow = stream::iter(bytes).then(|byte| async move {
            tokio::task::yield_now().await;
            Ok::<_, std::io::Error>(vec![byte])
        });

        let mut form = form(Body::from_stream(slow)).await;
        for n in 0..PARTS {
            let part = form.next_part().await.unwrap().unwrap();
            assert_eq!(part.bytes().await.unwrap(), format!("this is {n}"));
        }
        assert!(form.next_part().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn a_truncated_form_is_rejected() {
        let (body, _) = many();
        let bytes = body
            .into_data_stream()
            .map_ok(|piece| piece.to_vec())
            .try_concat()
            .await
            .unwrap();

        for cut in 0..100 {
            let mut form = form(Body::from(bytes[..cut].to_vec())).await;
            let refused = async {
                while let Some(part) = form.next_part().await? {
                    part.bytes().await?;
                }
                Ok::<_, HttpError>(())
            };
            assert!(refused.await.is_err(), "cut at {cut}");
        }
    }
}
