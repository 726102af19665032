//! [`PlainExport`] reads the exports of 0.3.0 and earlier releases.
//!
//! `repo.json` is the manifest, `pins.jsonl` has a pin on each line, and `blocks.car` is one CARv1 of
//! every block. `state.bin` came with 0.2.0. `keys/` and `identity.key` exist if keys were requested.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use serde::Deserialize;
use tokio_util::io::ReaderStream;

use ipfs_kit_base::dag::car::Section;
use ipfs_kit_store::{Keys, repo::own_key_if_any};

use super::{
    ExportedKeys, Manifest, StateBytes, TransferError,
    export_folder::{ExportFormat, PinList},
    open,
    pin_spool::PinReader,
};
use crate::content::{ContentError, car::batches};

const FORMAT: &str = "ipfs-kit-repo";
const VERSION: u32 = 1;
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
const READ_BYTES: usize = 1 << 20;

const MANIFEST: &str = "repo.json";
const PINS: &str = "pins.jsonl";
const BLOCKS: &str = "blocks.car";
const STATE: &str = "state.bin";
const KEYS: &str = "keys";

/// The keys of `repo.json`.
#[derive(Deserialize)]
pub(super) struct ManifestFile {
    format: String,
    version: u32,
    #[serde(flatten)]
    manifest: Manifest,
    /// Whether the export has a state, whose loss would go unnoticed otherwise.
    #[serde(default)]
    state: bool,
}

impl ManifestFile {
    /// Parses the manifest of the export in `dir`.
    pub(super) fn read(dir: &Path, text: &[u8]) -> Result<ManifestFile, TransferError> {
        let file: ManifestFile =
            serde_json::from_slice(text).map_err(|e| TransferError::Damaged {
                what: MANIFEST.into(),
                reason: e.to_string(),
            })?;
        if file.format == FORMAT && file.version == VERSION {
            return Ok(file);
        }

        let reason = format!(
            "unsupported export format {:?} version {}, expected {FORMAT:?} version {VERSION}; \
             import it with the program that created it",
            file.format, file.version
        );
        Err(TransferError::NotOne {
            dir: dir.into(),
            reason,
        })
    }
}

pub(super) struct PlainExport {
    dir: PathBuf,
    manifest: Manifest,
    has_state: bool,
}

impl PlainExport {
    /// `None` if the folder has no such export.
    pub(super) fn open(dir: &Path) -> Result<Option<PlainExport>, ContentError> {
        let path = dir.join(MANIFEST);
        let mut text = Vec::new();
        let read = open(&path).and_then(|it| it.take(MAX_MANIFEST_BYTES).read_to_end(&mut text));
        match read {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ContentError::io(path, error)),
        }

        let file = ManifestFile::read(dir, &text)?;
        Ok(Some(PlainExport {
            dir: dir.into(),
            manifest: file.manifest,
            has_state: file.state || dir.join(STATE).exists(),
        }))
    }

    fn bytes_of(&self, name: &str) -> StateBytes {
        match open(&self.dir.join(name)) {
            Ok(file) => {
                ReaderStream::with_capacity(tokio::fs::File::from(file), READ_BYTES).boxed()
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }
}

impl ExportFormat for PlainExport {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn pin_lists(&self) -> BoxStream<'_, Result<PinList, ContentError>> {
        let path = self.dir.join(PINS);
        let list = match open(&path) {
            Ok(file) => Ok(PinReader::new(Box::new(file) as Box<dyn Read + Send>, PINS)),
            Err(error) => Err(ContentError::io(path, error)),
        };
        stream::iter([list]).boxed()
    }

    fn blocks(&self) -> BoxStream<'_, Result<Vec<Section>, ContentError>> {
        let as_damage = |error| {
            let ContentError::Import { after, source } = error else {
                return error;
            };
            let position = after.map_or("its start".into(), |cid| format!("block {cid}"));
            ContentError::from(TransferError::Damaged {
                what: BLOCKS.into(),
                reason: format!("failed to read the archive after {position}: {source}"),
            })
        };

        let sections = batches(self.bytes_of(BLOCKS)).map_ok(|batch| batch.sections);
        sections.map_err(as_damage).boxed()
    }

    fn state(&self) -> Option<StateBytes> {
        self.has_state.then(|| self.bytes_of(STATE))
    }

    /// The releases that exported no state had no private nodes.
    fn is_public_without_state(&self) -> bool {
        true
    }

    fn keys(&self) -> BoxFuture<'_, Result<ExportedKeys, ContentError>> {
        async { ExportedKeys::new(own_key_if_any(&self.dir)?, &Keys::at(&self.dir.join(KEYS))) }
            .boxed()
    }
}
