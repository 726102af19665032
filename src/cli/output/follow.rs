//! Support for commands that print an endless stream: when to stop, and one object per item.

use std::time::Duration;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use super::{Context, Failure};
use crate::cli::{args::Format, output};

/// The minimum time allowed for opening a stream, even with a shorter `--timeout`.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct FollowArgs {
    /// Exit after this many items; fail if --timeout elapses first
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

impl FollowArgs {
    /// Opens a stream and calls `print_next` on it, until `--count` is reached or `--timeout`
    /// elapses.
    pub(crate) async fn follow<S>(
        &self,
        context: &Context,
        open: impl Future<Output = Result<S, Failure>>,
        mut print_next: impl AsyncFnMut(&mut S) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let open_timeout = context
            .timeout()
            .map_or(Duration::MAX, |limit| limit.max(OPEN_TIMEOUT));
        let opened = tokio::time::timeout(open_timeout, open).await;
        let mut stream = opened.map_err(|_| Failure::new("timed out waiting for the daemon"))??;

        let mut printed = 0;
        let printing = async {
            while Some(printed) != self.count {
                print_next(&mut stream).await?;
                printed += 1;
            }
            Ok(())
        };

        let outcome =
            tokio::time::timeout(context.timeout_or(None).unwrap_or(Duration::MAX), printing).await;
        outcome.unwrap_or_else(|_| match self.count {
            Some(count) => Err(Failure::new(format!(
                "only {printed} of {count} arrived within `--timeout`"
            ))),
            None => Ok(()),
        })
    }
}

/// As [`Context::show`]; in YAML each item is a document.
pub(crate) fn show<T: Serialize + JsonSchema>(
    context: &Context,
    item: &T,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    if context.common.format == Format::Yaml {
        output::write(b"---\n")?;
    }
    context.show(item, text)
}
