//! Requests with any number of arguments.

use axum::body::Body;

use super::{ApiRequest, upload};

/// The maximum size of the arguments in a URI. A URI may have 64 KiB, and percent-encoding can
/// triple them.
const ARGS_BYTES: usize = 16 * 1024;

pub(super) trait WithArgs {
    /// Adds several arguments: to the URI, whose length is limited, or as the lines of a file when
    /// they are long.
    fn args(self, values: &[String]) -> Self;
}

impl WithArgs for ApiRequest {
    fn args(self, values: &[String]) -> ApiRequest {
        // Arguments that do not fit on a line stay in the URI, even if the node then refuses it as
        // too long.
        let fit_on_lines = values
            .iter()
            .all(|v| !v.is_empty() && v.trim() == v && !v.contains('\n'));
        if !fit_on_lines || values.iter().map(String::len).sum::<usize>() <= ARGS_BYTES {
            return values
                .iter()
                .fold(self, |request, value| request.arg(value));
        }

        let (boundary, body) = upload::single("", values.join("\n").as_bytes());
        ApiRequest {
            body: Body::from(body),
            content_type: Some(format!("multipart/form-data; boundary={boundary}")),
            ..self
        }
    }
}
