//! A read that starts before a walk reaches its block.

use futures::{FutureExt, future::BoxFuture};

use crate::content::ContentError;

/// A read that has been polled once, which sends its request. It is boxed, because every queued
/// link has room for one.
pub(in crate::content) struct ReadAhead<T>(BoxFuture<'static, Result<T, ContentError>>);

impl<T: Send + 'static> ReadAhead<T> {
    pub(in crate::content) fn start(
        read: impl Future<Output = Result<T, ContentError>> + Send + 'static,
    ) -> Self {
        let mut read = read.boxed();
        match read.as_mut().now_or_never() {
            Some(done) => ReadAhead(std::future::ready(done).boxed()),
            None => ReadAhead(read),
        }
    }

    pub(in crate::content) async fn finish(self) -> Result<T, ContentError> {
        self.0.await
    }
}
