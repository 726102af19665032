//! Commands with several arguments: a few are processed concurrently, and results keep the order of
//! the arguments.

use clap::Args;

use ipfs_kit_client::Client;

use super::output::{self, Failure};

/// Maximum number of arguments that are processed concurrently.
pub(super) const MAX_CONCURRENT: usize = 4;

/// `--parallel`, which scripts for other tools use.
#[derive(Args, Debug, Clone, Copy, Default)]
pub(super) struct Parallel {
    /// Accepted without effect: several arguments are always processed in parallel
    #[arg(long, hide_short_help = true)]
    pub parallel: bool,
}

/// Kubo's options for announcing content at once, as this node always does.
#[derive(Args, Debug, Clone, Default)]
pub(super) struct FastProvide {
    /// Accepted without effect
    #[arg(long = "fast-provide-root")]
    #[arg(aliases = ["fast-provide-dag", "fast-provide-wait"], hide = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub fast_provide: Vec<bool>,
}

impl FastProvide {
    /// Warns if one of the options is on, since a script may rely on `--fast-provide-wait`.
    pub(super) fn warn_if_set(&self) {
        if self.fast_provide.contains(&true) {
            output::warn(
                "`--fast-provide-*` is ignored: the daemon announces pinned roots in the \
                 background; to wait for an announcement, run `ipfs-kit routing provide CID`",
            );
        }
    }
}

/// The option of commands that store blocks as they are.
#[derive(Args, Debug, Clone, Copy, Default)]
pub(super) struct BigBlocks {
    /// Accept blocks of over 2 MiB, up to 4 MiB; many peers refuse them
    #[arg(long)]
    pub allow_big_block: bool,
}

impl BigBlocks {
    /// The client, with the option applied.
    pub(super) fn apply(self, client: Client) -> Client {
        if self.allow_big_block {
            client.with_big_blocks()
        } else {
            client
        }
    }
}

/// Errors of a command with several arguments. With one argument its error is the command's;
/// otherwise each error is printed at once, and the command fails at its end.
pub(super) struct Errors {
    total: usize,
    failed: usize,
    only: Option<Failure>,
}

impl Errors {
    /// An empty collection for a command with `total` arguments.
    pub(super) fn new(total: usize) -> Self {
        Errors {
            total,
            failed: 0,
            only: None,
        }
    }

    /// Adds the error of one argument.
    pub(super) fn add(&mut self, argument: &str, failure: impl Into<Failure>) {
        let failure = failure.into();
        self.failed += 1;
        if self.total == 1 {
            self.only = Some(failure);
            return;
        }

        match failure.text() {
            // Most messages name the argument.
            Some(text) if text.contains(argument) => {
                output::write_stderr(&format!("error: {text}\n"))
            }
            Some(text) => output::write_stderr(&format!("error: {argument}: {text}\n")),
            None => {}
        }
    }

    /// Whether every argument failed.
    pub(super) fn all_failed(&self) -> bool {
        self.failed == self.total
    }

    /// The result of the command.
    pub(super) fn end(self) -> Result<(), Failure> {
        match (self.only, self.failed) {
            (Some(failure), _) => Err(failure),
            (None, 0) => Ok(()),
            (None, failed) => Err(Failure::new(format!("{failed} of {} failed", self.total))),
        }
    }
}
