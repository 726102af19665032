//! What commands share that print an endless stream: when they end, and one object for each item.

use std::time::Duration;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use super::{Context, Failure};
use crate::cli::{args::Format, output};

/// The least time limit for opening a stream, however short it is followed.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub struct FollowArgs {
    /// End after so many; fail if --timeout passes first
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

impl FollowArgs {
    /// Calls `print_next` on what `open` returns, up to the count or for the time of `--timeout`.
    pub async fn follow<S>(
        &self,
        context: &Context,
        open: impl Future<Output = Result<S, Failure>>,
        mut print_next: impl AsyncFnMut(&mut S) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let opened = tokio::time::timeout(
            context
                .timeout()
                .map_or(Duration::MAX, |limit| limit.max(OPEN_TIMEOUT)),
            open,
        )
        .await;
        let mut stream = opened.map_err(|_| Failure::new("the daemon does not answer"))??;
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
                "only {printed} of {count} arrived within --timeout"
            ))),
            None => Ok(()),
        })
    }
}

/// As [`Context::show`]; in YAML each item is a document.
pub fn show<T: Serialize + JsonSchema>(
    context: &Context,
    item: &T,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    if context.common.format == Format::Yaml {
        output::write(b"---\n")?;
    }
    context.show(item, text)
}
