//! The settings that decide how the API is reached, and by which callers.

use std::{num::NonZeroU32, path::PathBuf};

use super::{Config, Settings, value::Value};

/// The API's TLS, Unix socket and access rules.
#[derive(Clone, Debug, Default)]
pub struct AccessOptions {
    /// Whether every TCP caller needs a token.
    pub requires_token: bool,
    pub first_token_file: Option<PathBuf>,
    pub certificate: Option<PathBuf>,
    pub certificate_key: Option<PathBuf>,
    pub socket: Option<PathBuf>,
    /// The origins of web pages that may call the API.
    pub origins: Vec<String>,
    /// Requests per second allowed for each token that has no limit of its own.
    pub rate_limit: Option<NonZeroU32>,
    /// Maximum size of a request body, in bytes.
    pub max_body: Option<u64>,
    /// The media types that callers without `admin` may upload, in lower case; empty for all.
    pub allowed_types: Vec<String>,
    /// The program that checks their files, and its arguments; empty for none.
    pub scanner: Vec<String>,
}

impl AccessOptions {
    /// Whether the uploads of callers without `admin` are checked.
    pub fn checks_uploads(&self) -> bool {
        !self.allowed_types.is_empty() || !self.scanner.is_empty()
    }
}

impl Settings {
    pub fn access(&self, config: &Config) -> AccessOptions {
        let path = |name| self.path(name, config);
        let limit = |name| self.get(name).number().filter(|limit| *limit > 0);
        let origins = self.list("api.cors_origins");
        let allowed_types = self.list("api.allowed_types");
        let scanner = self.text("api.scanner").unwrap_or_default();

        let mut options = AccessOptions {
            requires_token: self.get("api.auth") == Value::Text("required".into()),
            first_token_file: path("api.first_token_file"),
            certificate: path("api.certificate"),
            certificate_key: path("api.certificate_key"),
            socket: path("api.socket"),
            origins: origins.iter().filter_map(|text| origin(text)).collect(),
            rate_limit: limit("api.rate_limit")
                .and_then(|rate| NonZeroU32::new(u32::try_from(rate).ok()?)),
            max_body: limit("api.max_body"),
            allowed_types: Vec::from_iter(allowed_types.iter().map(|text| text.to_lowercase())),
            scanner: scanner.split_whitespace().map(str::to_owned).collect(),
        };

        // Otherwise a caller could avoid the checks by leaving out its token.
        options.requires_token |= options.checks_uploads();
        options
    }
}

/// An origin as browsers write it; `None` for a pattern, or a URL with more than scheme, host and
/// port.
pub(super) fn origin(text: &str) -> Option<String> {
    let url = url::Url::parse(text).ok()?;
    let port = url
        .port()
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    let origin = format!("{}://{}{port}", url.scheme(), url.host_str()?);

    (url.as_str().trim_end_matches('/') == origin && !origin.contains('*')).then_some(origin)
}

#[cfg(test)]
mod tests {
    use super::origin;

    #[test]
    fn origins_are_normalised_and_patterns_refused() {
        assert_eq!(
            origin("HTTPS://App.example:443/").unwrap(),
            "https://app.example"
        );
        for text in ["http://[::1]:3000", "chrome-extension://abc"] {
            assert_eq!(origin(text).unwrap(), text);
        }

        for text in [
            "*",
            "null",
            "localhost:3000",
            "https://*.example",
            "https://a.example/app",
            "http://u@a",
            "file://",
        ] {
            assert_eq!(origin(text), None, "{text}");
        }
    }
}
