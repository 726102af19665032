//! Sans-IO: the metrics of requests. An operation is a path of the route table, so callers cannot
//! add labels.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

/// The buckets of the duration histogram, in seconds.
const DURATION_BUCKETS: [f64; 11] = [
    0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0, 120.0,
];
/// The operations whose request bodies are content.
const UPLOADS: [&str; 5] = [
    "/api/v0/add",
    "/api/v0/block/put",
    "/api/v0/dag/put",
    "/api/v0/dag/import",
    "/api/v0/files/write",
];
/// The operations whose response bodies are content.
const DOWNLOADS: [&str; 7] = [
    OperationMetrics::GATEWAY,
    "/api/v0/cat",
    "/api/v0/get",
    "/api/v0/block/get",
    "/api/v0/dag/get",
    "/api/v0/dag/export",
    "/api/v0/files/read",
];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ResponseLabels {
    operation: &'static str,
    status: u16,
}

type Histograms = Family<[(&'static str, &'static str); 1], Histogram>;

pub struct OperationMetrics {
    responses: Family<ResponseLabels, Counter>,
    errors: Counter,
    durations: Histograms,
    sizes: Histograms,
}

impl Default for OperationMetrics {
    fn default() -> Self {
        OperationMetrics {
            responses: Family::default(),
            errors: Counter::default(),
            durations: Histograms::new_with_constructor(|| Histogram::new(DURATION_BUCKETS)),
            sizes: Histograms::new_with_constructor(|| {
                Histogram::new(exponential_buckets(1024.0, 4.0, 13))
            }),
        }
    }
}

impl OperationMetrics {
    /// The operation of all requests to the gateway.
    pub(crate) const GATEWAY: &'static str = "gateway";

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "operations",
            "Requests to the API and the gateway",
            self.responses.clone(),
        );
        registry.register(
            "errors",
            "Requests that failed through no fault of their caller",
            self.errors.clone(),
        );
        registry.register(
            "operation_duration_seconds",
            "Time until a response began",
            self.durations.clone(),
        );
        registry.register(
            "content_size_bytes",
            "Bytes of each upload and download",
            self.sizes.clone(),
        );
    }

    pub fn record(&self, operation: &'static str, status: u16, is_error: bool, elapsed: Duration) {
        self.responses
            .get_or_create(&ResponseLabels { operation, status })
            .inc();
        self.durations
            .get_or_create(&[("operation", operation)])
            .observe(elapsed.as_secs_f64());
        if is_error {
            self.errors.inc();
        }
    }

    /// Measures the body of a request for `path`, if that is content.
    pub fn upload(&self, path: &str) -> Option<BodySize> {
        self.body(&UPLOADS, path)
    }

    /// Measures the body of a successful response, if that is content.
    pub fn download(&self, operation: &str) -> Option<BodySize> {
        self.body(&DOWNLOADS, operation)
    }

    fn body(&self, measured: &[&'static str], operation: &str) -> Option<BodySize> {
        let operation = *measured.iter().find(|known| **known == operation)?;
        Some(BodySize {
            bytes: 0,
            sizes: self
                .sizes
                .get_or_create(&[("operation", operation)])
                .clone(),
        })
    }
}

/// The bytes of a body so far; recorded when it is dropped.
pub struct BodySize {
    pub bytes: u64,
    sizes: Histogram,
}

impl Drop for BodySize {
    fn drop(&mut self) {
        // The body of a refused request, or of a response to HEAD, is never read.
        if self.bytes > 0 {
            self.sizes.observe(self.bytes as f64);
        }
    }
}
