//! Kubo's `timeout` parameter: the time limit of a request, including its whole response.

use std::time::Duration;

use axum::{
    body::Body,
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as _;

use ipfs_kit_base::Kind;

use crate::http::{HttpError, params::Params, reply};

/// Lets an operation with the same time limit fail first, because its error is more specific.
const GRACE_DELAY: Duration = Duration::from_millis(100);

/// Middleware that aborts requests after `timeout`.
pub(crate) async fn enforce(params: Params, request: Request, next: Next) -> Response {
    let limit = match params.time("timeout") {
        Ok(Some(limit)) => limit,
        Ok(None) => return next.run(request).await,
        Err(error) => return error.into_response(),
    };

    let timed_out = HttpError::new(
        Kind::Timeout,
        format!(
            "the request did not finish within {} s; pass a longer timeout",
            limit.as_secs_f64()
        ),
    );

    let mut deadline = Box::pin(tokio::time::sleep(limit.saturating_add(GRACE_DELAY)));
    let response = tokio::select! {
        biased;
        response = next.run(request) => response,
        () = &mut deadline => return timed_out.into_response(),
    };
    if response.size_hint().exact().is_some() {
        return response;
    }

    // The same deadline applies to a streamed body.
    response.map(|body| {
        let frames = stream::unfold(Some((body, deadline, timed_out)), move |state| async move {
            let (mut body, mut deadline, timed_out) = state?;
            tokio::select! {
                biased;
                () = &mut deadline => Some((reply::failed(timed_out, params.trailers).await, None)),
                frame = body.frame() => {
                    let frame = frame?.map_err(std::io::Error::other);
                    Some((frame, Some((body, deadline, timed_out))))
                }
            }
        });
        Body::new(StreamBody::new(frames))
    })
}

#[cfg(test)]
mod tests {
    use axum::{Router, http::header, middleware, routing::post};
    use bytes::Bytes;
    use futures::StreamExt;
    use tower::ServiceExt;

    use super::*;

    /// A response with one piece per second, for a minute.
    async fn slow(params: Params) -> Result<Response, HttpError> {
        let pieces = stream::iter(0..60).then(|_| async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(Bytes::from_static(b"x"))
        });
        reply::stream(reply::StreamType::Bytes, params.trailers, pieces.boxed()).await
    }

    async fn ask(query: &str, trailers: bool) -> Response {
        let router: Router = Router::new()
            .route("/", post(slow))
            .layer(middleware::from_fn(enforce));
        let request = Request::post(format!("/?{query}"))
            .header(header::TE, if trailers { "trailers" } else { "" });
        router
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_covers_the_whole_response() {
        for query in ["", "timeout=0", "timeout=2m", "block-timeout=2s"] {
            assert_eq!(
                ask(query, false)
                    .await
                    .into_body()
                    .collect()
                    .await
                    .unwrap()
                    .to_bytes()
                    .len(),
                60,
                "{query}"
            );
        }

        assert_eq!(ask("timeout=500ms", false).await.status(), 500);
        assert!(
            ask("timeout=10s", false)
                .await
                .into_body()
                .collect()
                .await
                .is_err()
        );

        let cut = ask("timeout=10s", true)
            .await
            .into_body()
            .collect()
            .await
            .unwrap();
        assert!(
            cut.trailers().unwrap()[reply::STREAM_ERROR]
                .to_str()
                .unwrap()
                .contains("within 10 s")
        );
        assert_eq!(cut.to_bytes().len(), 10);
    }
}
