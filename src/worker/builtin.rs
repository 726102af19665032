//! The built-in task kinds that fetch, pin, verify, hash, measure or archive their input.

use std::io;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use ring::digest::{Context, SHA256};
use serde_json::json;

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{BoxFuture, model::spec::PIN_KIND};
use ipfs_kit_ipfs::content::{Content, ContentError, ExportOptions, TreeEvent};
use ipfs_kit_store::PinKind;

use super::{TaskContext, TaskHandler, TaskResult, WorkError};

/// The operation of a built-in kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputTask {
    /// Fetches the input and returns it as the result, so the worker keeps it as long as any
    /// result.
    Fetch,
    /// Pins the input on the worker until it is unpinned there. The parameter `name` names the pin.
    Pin,
    /// Rehashes the input's blocks that the worker stores. The result lists missing and damaged
    /// blocks.
    Verify,
    /// Hashes every file of the input; the result is a list that `sha256sum --check` reads.
    Hash,
    /// Counts the blocks of the input and their bytes.
    DagStat,
    /// Writes the input into a CAR archive.
    CarExport,
}

impl InputTask {
    /// The kinds with their names.
    pub const ALL: [(&'static str, InputTask); 6] = [
        ("fetch", InputTask::Fetch),
        (PIN_KIND, InputTask::Pin),
        ("verify", InputTask::Verify),
        ("hash", InputTask::Hash),
        ("dag-stat", InputTask::DagStat),
        ("car-export", InputTask::CarExport),
    ];

    async fn work(self, context: TaskContext) -> Result<TaskResult, WorkError> {
        let content = &context.content;
        let input = context.input()?;

        match self {
            InputTask::Fetch => {
                content.fetch(&input).await?;
                Ok(TaskResult {
                    cid: Some(input),
                    bytes: 0,
                    value: None,
                })
            }
            InputTask::Pin => {
                content
                    .pin(
                        &input,
                        PinKind::Recursive,
                        context.params.get("name").cloned(),
                    )
                    .await?;
                Ok(TaskResult::default())
            }
            InputTask::Verify => {
                // Fetch the folder that wraps the entries, which only the job's node has.
                if context.in_job {
                    content.directory_links(input).await?;
                }

                let checked = content.check_dags(vec![input]).try_next().await?;
                let bad = checked.into_iter().flat_map(|checked| checked.bad);
                let bad: Vec<_> = bad
                    .map(|(cid, reason)| json!({"cid": cid.to_string(), "reason": reason}))
                    .collect();
                context
                    .output(format!("{}\n", json!({"ok": bad.is_empty(), "bad": bad})))
                    .await
            }
            InputTask::Hash => {
                fetch_if_small(content, input).await?;
                context.output_stream(hashes(content.walk(input))).await
            }
            InputTask::DagStat => {
                let totals = content
                    .dag_stat(vec![input])
                    .try_fold(None, async |_, totals| Ok(Some(totals)))
                    .await?;
                let (blocks, bytes) =
                    totals.map_or((0, 0), |totals| (totals.unique_blocks, totals.unique_bytes));
                context
                    .output(format!("{}\n", json!({"blocks": blocks, "bytes": bytes})))
                    .await
            }
            InputTask::CarExport => {
                fetch_if_small(content, input).await?;
                context
                    .output_stream(
                        content
                            .export(input, ExportOptions::default())
                            .map_err(io::Error::other),
                    )
                    .await
            }
        }
    }
}

/// Fetches the whole input up front, unless it exceeds an eighth of the free space.
async fn fetch_if_small(content: &Content, input: Cid) -> Result<(), ContentError> {
    let bytes = Box::pin(content.node_stat(&input.into()))
        .await?
        .cumulative_size;
    if bytes.is_none_or(|bytes| bytes <= content.repo().blocks().free_bytes() / 8) {
        content.fetch(&input).await?;
    }
    Ok(())
}

impl TaskHandler for InputTask {
    fn version(&self) -> Option<String> {
        // The other kinds depend on or change the worker's store, so their results cannot be
        // reused.
        matches!(
            self,
            InputTask::Hash | InputTask::DagStat | InputTask::CarExport
        )
        .then(|| super::handler::BUILT_IN_VERSION.into())
    }

    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(self.work(context.without_syncs()))
    }

    fn reads_whole_input(&self) -> bool {
        *self != InputTask::Verify
    }
}

/// A line for each file, as `sha256sum` writes it.
fn hashes(
    events: impl Stream<Item = Result<TreeEvent, ContentError>> + Send + Unpin + 'static,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let state = (events, None::<(Vec<u8>, Context)>);
    futures::stream::try_unfold(state, |(mut events, mut current)| async move {
        loop {
            let event = events.try_next().await.map_err(io::Error::other)?;
            let next = match event {
                Some(TreeEvent::Data(bytes)) => {
                    if let Some((_, hash)) = &mut current {
                        hash.update(&bytes);
                    }
                    continue;
                }
                Some(TreeEvent::File { path, .. }) => {
                    Some((path.join(&b'/'), Context::new(&SHA256)))
                }
                Some(_) => None,
                None if current.is_none() => return Ok(None),
                None => None,
            };

            // A file ends where the next item begins.
            if let Some((path, hash)) = std::mem::replace(&mut current, next) {
                return Ok(Some((
                    line(&path, hash.finish().as_ref()),
                    (events, current),
                )));
            }
        }
    })
}

/// Formats one line, with the escaping of `sha256sum`.
fn line(path: &[u8], hash: &[u8]) -> Bytes {
    // `sha256sum` reads `-` as standard input. Here it stands for an input that is a single file.
    let path: &[u8] = match path {
        b"" => b"-",
        b"-" => b"./-",
        path => path,
    };

    let mut out = Vec::with_capacity(path.len() + 70);
    if path
        .iter()
        .any(|byte| matches!(byte, b'\\' | b'\n' | b'\r'))
    {
        out.push(b'\\');
    }
    out.extend_from_slice(data_encoding::HEXLOWER.encode(hash).as_bytes());
    out.extend_from_slice(b"  ");

    for byte in path {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            other => out.push(*other),
        }
    }
    out.push(b'\n');
    out.into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_named_like_the_standard_input_gets_a_path() {
        assert_eq!(
            [&b""[..], b"-"].map(|path| super::line(path, &[1])),
            ["01  -\n", "01  ./-\n"]
        );
    }
}
