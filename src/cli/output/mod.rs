//! Output of commands: results to standard output, the rest to standard error.

pub(super) mod follow;
mod long_numbers;
pub(super) mod part_file;
pub(super) mod printable;
pub(super) mod progress;
pub(super) mod shape;
mod sources;
pub(super) mod waiting;

use std::{
    borrow::Cow,
    io::{IsTerminal, Write},
    marker::PhantomData,
    path::PathBuf,
    process::ExitCode,
    sync::OnceLock,
    time::Duration,
};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use tracing_subscriber::EnvFilter;

use ipfs_kit_base::{HasKind, cid, dag::cids::CidText};
use ipfs_kit_client::Reply;
use ipfs_kit_config::{Config, ConfigError, DEFAULT_TIMEOUT, Settings};

use self::{shape::Table, sources::Sources};
use super::args::{Common, Format};

/// Why a command ends with an exit code that is not 0.
#[derive(Debug)]
pub(super) enum Failure {
    /// An error message that `main` prints.
    Message(String),
    /// The error was printed already.
    Silent,
    /// A signal ended the command; incomplete files are still to be removed.
    Stopped,
}

impl Failure {
    /// A failure with its error message.
    pub(super) fn new(text: impl Into<String>) -> Self {
        Failure::Message(text.into())
    }

    /// The message that is still to be printed.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Failure::Message(text) => Some(text),
            Failure::Silent => None,
            Failure::Stopped => Some("stopped; incomplete files are removed"),
        }
    }

    /// The exit code.
    pub(super) fn code(&self) -> ExitCode {
        ExitCode::FAILURE
    }
}

impl<E: HasKind> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Message(error.to_string())
    }
}

/// The global options and the settings, for every command.
pub(super) struct Context {
    /// The global options.
    pub common: Common,
    sources: Sources,
    settings: OnceLock<Result<Settings, ConfigError>>,
}

impl Context {
    /// The context of a command with these global options.
    pub(super) fn new(common: Common) -> Self {
        Context {
            common,
            sources: Sources::Discovered,
            settings: OnceLock::new(),
        }
    }

    /// The same context with other settings.
    pub(super) fn with_settings(&self, settings: Settings) -> Self {
        Context {
            common: self.common.clone(),
            sources: self.sources.clone(),
            settings: OnceLock::from(Ok(settings)),
        }
    }

    /// The settings from the file, the environment and the global options; read once.
    pub(super) fn settings(&self) -> Result<&Settings, ConfigError> {
        self.settings
            .get_or_init(|| self.load_settings())
            .as_ref()
            .map_err(Clone::clone)
    }

    /// The settings of the repo.
    pub(super) fn config(&self) -> Result<Config, ConfigError> {
        self.settings()?.config(self.repo()?)
    }

    /// The timeout from `--timeout`, else from the settings; `None` means no limit. Invalid
    /// settings give the default here, and are reported by [`Context::settings`].
    pub(super) fn timeout(&self) -> Option<Duration> {
        let configured = || {
            self.settings()
                .and_then(|settings| settings.config(""))
                .map(|config| config.timeout)
        };
        match self.common.timeout {
            None => configured().unwrap_or(Some(DEFAULT_TIMEOUT)),
            Some(_) => self.timeout_or(None),
        }
    }

    /// The timeout from `--timeout`, else `default`; `None` means no limit.
    pub(super) fn timeout_or(&self, default: Option<Duration>) -> Option<Duration> {
        match self.common.timeout {
            Some(Duration::ZERO) => None,
            Some(limit) => Some(limit),
            None => default,
        }
    }

    /// Converts CIDs to the multibase of `--cid-base`.
    pub(super) fn cids(&self, cids: &[String]) -> Result<Vec<String>, Failure> {
        let Some(base) = &self.common.cid_base else {
            return Ok(cids.to_vec());
        };

        let text = CidText::named(base)?;
        let convert = |cid: &String| Ok(text.of(&cid::parse(cid)?));
        cids.iter().map(convert).collect()
    }

    /// Converts one CID in place, see [`Context::cids`].
    pub(super) fn rebase(&self, cid: &mut String) -> Result<(), Failure> {
        if self.common.cid_base.is_some() {
            *cid = self.cids(std::slice::from_ref(cid))?.remove(0);
        }
        Ok(())
    }

    /// Prints a command's output in the format of `--format`. `text` is its text form, a method of
    /// the output type.
    pub(super) fn show<T: Serialize + JsonSchema>(
        &self,
        output: &T,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        self.show_any(output, Box::new(text))
    }

    /// Not generic, so that it is compiled once and not for every command.
    fn show_any(
        &self,
        output: &dyn erased_serde::Serialize,
        text: Box<dyn FnOnce() -> String + '_>,
    ) -> Result<(), Failure> {
        let mut out = match self.common.format {
            Format::Json => serde_json::to_string(output).expect("plain data becomes JSON"),
            Format::Yaml => shape::yaml(output),
            Format::Table => shape::table(output),
            Format::Text => text(),
        };
        if !out.is_empty() && !out.ends_with('\n') {
            out.push('\n');
        }

        write(out.as_bytes())?;
        flush()
    }

    /// Whether to show progress: standard error is a terminal.
    pub(super) fn shows_progress(&self) -> bool {
        !self.common.quiet && std::io::stderr().is_terminal()
    }

    /// Whether a list in the text form gets a line of headings. A pipe gets none, because scripts
    /// read every line as an item.
    pub(super) fn shows_headings(&self) -> bool {
        !self.common.quiet && std::io::stdout().is_terminal()
    }

    /// Prints a note when one of these files is `-` and standard input is a terminal.
    pub(super) fn note_stdin(&self, files: &[PathBuf]) {
        if files.iter().any(|file| file.as_os_str() == "-") && std::io::stdin().is_terminal() {
            self.note("reading standard input; Ctrl-D ends it");
        }
    }

    /// Prints a remark to standard error.
    pub(super) fn note(&self, text: &str) {
        if !self.common.quiet {
            write_stderr(&format!("{text}\n"));
        }
    }
}

/// Bytes of a list that are buffered before they are written.
const LIST_BUFFER_BYTES: usize = 32 * 1024;

/// An item of a [`Listing`].
pub(super) trait Item: Serialize + JsonSchema {
    /// The JSON key of the list.
    const LIST: &'static str;
}

/// The output of a command that lists items, printed as they are found: one object with the list
/// under [`Item::LIST`], or a line for each item.
pub(super) struct Listing<T> {
    format: Format,
    out: Vec<u8>,
    has_items: bool,
    table: Table,
    /// Whether each item is written as soon as it is found, as on a terminal.
    is_unbuffered: bool,
    items: PhantomData<fn(T)>,
}

impl<T: Item> JsonSchema for Listing<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("{}List", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let items = generator.subschema_for::<T>();
        json_schema!({
            "properties": {(T::LIST): {"type": "array", "items": items}},
            "required": [T::LIST],
        })
    }
}

impl<T: Item> Listing<T> {
    /// An empty list.
    pub(super) fn new(context: &Context) -> Self {
        Listing {
            format: context.common.format,
            out: Vec::new(),
            has_items: false,
            table: Table::default(),
            is_unbuffered: std::io::stdout().is_terminal(),
            items: PhantomData,
        }
    }

    /// An empty list of events, each of which is written at once, also into a pipe.
    pub(super) fn live(context: &Context) -> Self {
        Listing {
            is_unbuffered: true,
            ..Self::new(context)
        }
    }

    /// Prints the next item; `text` is its text form.
    pub(super) fn item(&mut self, json: &T, text: impl FnOnce() -> String) -> Result<(), Failure> {
        match self.format {
            Format::Json => {
                let prefix = if self.has_items {
                    ",".to_owned()
                } else {
                    format!("{{\"{}\":[", T::LIST)
                };
                self.out.extend_from_slice(prefix.as_bytes());
                serde_json::to_writer(&mut self.out, json).expect("plain data becomes JSON");
            }
            Format::Yaml => {
                if !self.has_items {
                    self.out
                        .extend_from_slice(format!("{}:\n", T::LIST).as_bytes());
                }
                self.out
                    .extend_from_slice(shape::yaml_item(json).as_bytes());
            }
            Format::Table => {
                let value = shape::table_value(json);
                let row = value.as_object().map(|row| self.table.row(row));
                self.out
                    .extend_from_slice(row.unwrap_or_default().as_bytes());
            }
            Format::Text => {
                self.out.extend_from_slice(text().as_bytes());
                self.out.push(b'\n');
            }
        }
        self.has_items = true;

        if self.is_unbuffered || self.out.len() > LIST_BUFFER_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    /// A line between the items of the text form.
    pub(super) fn remark(&mut self, text: &str) {
        if self.format == Format::Text {
            self.out.extend_from_slice(text.as_bytes());
        }
    }

    /// Ends the list and writes the rest of it.
    pub(super) fn end(mut self) -> Result<(), Failure> {
        let end = match (self.format, self.has_items) {
            (Format::Json, true) => "]}\n".to_owned(),
            (Format::Json, false) => format!("{{\"{}\":[]}}\n", T::LIST),
            (Format::Yaml, false) => format!("{}: []\n", T::LIST),
            (Format::Table, _) => self.table.end(),
            (Format::Yaml, true) | (Format::Text, _) => String::new(),
        };
        self.out.extend_from_slice(end.as_bytes());
        self.write()
    }

    fn write(&mut self) -> Result<(), Failure> {
        write(&self.out)?;
        self.out.clear();
        flush()
    }
}

/// Writes to standard error, and ignores a closed pipe.
pub(super) fn write_stderr(text: &str) {
    waiting::hide();
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}

/// Warns that a command does less than it was asked to. Unlike a note, this ignores `--quiet`.
pub(super) fn warn(text: &str) {
    write_stderr(&format!("warning: {text}\n"));
}

/// Writes a piece of a result.
pub(super) fn write(bytes: &[u8]) -> Result<(), Failure> {
    waiting::data_arrived();
    std::io::stdout()
        .lock()
        .write_all(bytes)
        .map_err(|e| stdout_failed(&e))
}

/// Flushes standard output.
pub(super) fn flush() -> Result<(), Failure> {
    std::io::stdout()
        .lock()
        .flush()
        .map_err(|e| stdout_failed(&e))
}

fn stdout_failed(error: &std::io::Error) -> Failure {
    // A closed pipe needs no message, but the result is not complete.
    if error.kind() == std::io::ErrorKind::BrokenPipe {
        return Failure::Silent;
    }
    Failure::new(format!("failed to write to standard output: {error}"))
}

/// Copies a reply to standard output while it arrives; `progress` gets the number of bytes so far.
pub(super) async fn copy(reply: &mut Reply, mut progress: impl FnMut(u64)) -> Result<(), Failure> {
    let mut done = 0;
    while let Some(piece) = reply.next().await? {
        write(&piece)?;
        done += piece.len() as u64;
        progress(done);
    }
    flush()
}

/// Formats each item with `line`, and joins the results with newlines.
pub(super) fn lines<T>(items: &[T], line: impl FnMut(&T) -> String) -> String {
    items.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A number of bytes with a unit, such as `1.2 MiB`.
pub(super) fn bytes(n: u64) -> String {
    ipfs_kit_base::units::format_size(n)
}

/// The filter in `RUST_LOG`, unless that is unset, empty or invalid.
pub(super) fn filter_of_environment() -> Option<EnvFilter> {
    let filter = std::env::var("RUST_LOG").ok()?;
    if filter.is_empty() {
        return None;
    }
    EnvFilter::try_new(filter).ok()
}

/// Sends a command's log to standard error.
pub(super) fn log(filter: EnvFilter) {
    let _ = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Otherwise it panics when standard error is closed.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal())
        .try_init();
}
