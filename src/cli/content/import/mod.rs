//! A push from Hugging Face or from a bucket. The command reads the files in ranges, checks them,
//! and passes them to the node: they never reach this machine's disk, and credentials never reach
//! the node.

mod hub;

use std::{ffi::OsStr, ops::Range};

use bytes::Bytes;
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{OrderBy, dag::dir::check_name};
use ipfs_kit_client::{
    AddOptions, Client, push::Pending, streamed::FolderStream, survey::is_hidden_from_push,
};
use ipfs_kit_datasets::{COMPLETE_PARAM, Collection, Draft, SOURCE_PARAM};
use ipfs_kit_ipfs::content::IgnoreRules;
use ipfs_kit_jobs::name_some;
use ipfs_kit_tier::{BucketAddress, BucketFolder, ListedObject};

use self::hub::{Checksum, Hub};
use super::push::FileChoice;
use crate::cli::{
    Context, Failure,
    output::{printable::printable, progress::Progress},
};

/// The size of one request, which is repeated as a whole if it fails.
const RANGE_BYTES: u64 = 8 << 20;
const CONCURRENT_RANGES: usize = 8;
const MAX_FILES: usize = 2_000_000;

/// The options of a push from `hf://` or `s3://`.
#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// Import only what this rule names, such as '*.json'; may be repeated
    #[arg(long, value_name = "RULE")]
    include: Vec<String>,
    /// URL of the server to import from [default: HF_ENDPOINT or AWS_ENDPOINT_URL, else Hugging
    /// Face, the profile's server or Amazon S3]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The bucket's region [default: AWS_REGION, the profile's, or us-east-1]
    #[arg(long)]
    region: Option<String>,
}

impl SourceArgs {
    /// Fails if options of an import were given for local or stored content.
    pub(super) fn check_unused(&self) -> Result<(), Failure> {
        if self.include.is_empty() && self.endpoint.is_none() && self.region.is_none() {
            return Ok(());
        }
        Err(Failure::new(
            "`--include`, `--endpoint` and `--region` need a source at hf:// or s3://; to leave \
             out local files, use `--ignore`",
        ))
    }

    /// The Hub's server. `HF_ENDPOINT` may be set for loading from a node, whose versions the user
    /// does not mean to import.
    fn hub_endpoint(&self) -> Result<Option<String>, Failure> {
        let inherited = std::env::var("HF_ENDPOINT").ok();
        match (&self.endpoint, inherited.filter(|url| !url.is_empty())) {
            (None, Some(url)) if hub::is_node(&url) => Err(Failure::new(
                "HF_ENDPOINT names an ipfs-kit node; unset it to import from the Hub, or pass that \
                 URL with `--endpoint`",
            )),
            (given, inherited) => Ok(given.clone().or(inherited)),
        }
    }
}

pub(super) fn is_source(text: &str) -> bool {
    text.starts_with("hf://") || text.starts_with("s3://")
}

enum Source {
    Hub(Box<Hub>),
    Bucket(Box<BucketFolder>),
}

/// A file of the source.
struct RemoteFile {
    path: String,
    size: u64,
    /// What the Hub says about its bytes.
    checksum: Option<Checksum>,
    /// The object of a bucket as it was listed. A read fails once that has changed.
    object: Option<ListedObject>,
}

impl Source {
    /// Returns the files, and the keys of a bucket that cannot be those of files.
    async fn list(&self) -> Result<(Vec<RemoteFile>, Vec<String>), Failure> {
        let listing = match self {
            Source::Hub(hub) => return Ok((hub.list().await?, Vec::new())),
            Source::Bucket(bucket) => bucket.objects_below(MAX_FILES).await?,
        };

        let file = |object: ListedObject| RemoteFile {
            path: object.path.clone(),
            size: object.size(),
            checksum: None,
            object: Some(object),
        };
        let files = listing.objects.into_iter().map(file).collect();
        Ok((files, listing.unusual_keys))
    }

    async fn read(&self, file: &RemoteFile, range: Range<u64>) -> Result<Bytes, Failure> {
        let length = range.end - range.start;
        let bytes = match (self, &file.object) {
            _ if length == 0 => Bytes::new(),
            (Source::Bucket(bucket), Some(object)) => bucket.read_listed(object, range).await?,
            (Source::Hub(hub), _) => hub.read(file, range).await?,
            (Source::Bucket(_), None) => unreachable!("a bucket lists objects"),
        };

        if bytes.len() as u64 != length {
            let reason = format!("the server sent {} bytes instead of {length}", bytes.len());
            return Err(file.failure(&reason));
        }
        Ok(bytes)
    }
}

impl RemoteFile {
    /// One range at least, so that an empty file has its turn too.
    fn ranges(&self) -> impl Iterator<Item = (&RemoteFile, Range<u64>)> {
        let starts = (0..self.size.max(1)).step_by(RANGE_BYTES as usize);
        starts.map(move |start| {
            (
                self,
                start..self.size.min(start.saturating_add(RANGE_BYTES)),
            )
        })
    }

    fn failure(&self, reason: &str) -> Failure {
        Failure::new(printable(&format!(
            "failed to import {}: {reason}",
            self.path
        )))
    }
}

pub(super) struct Import<'a> {
    pub client: &'a Client,
    pub context: &'a Context,
    pub progress: &'a Progress,
    pub files: &'a FileChoice,
    pub source: &'a SourceArgs,
}

impl Import<'_> {
    /// Adds the files at `url`, and records that source in the draft.
    pub(super) async fn run(
        &self,
        kind: Collection,
        url: &str,
        draft: &mut Draft,
    ) -> Result<Pending, Failure> {
        for name in [SOURCE_PARAM, COMPLETE_PARAM] {
            if draft.params.contains_key(name) {
                return Err(Failure::new(format!(
                    "an import sets the parameter `{name}` itself; choose another name"
                )));
            }
        }
        let (source, exact_url) = self.open(kind, url).await?;
        draft.params.insert(SOURCE_PARAM.into(), exact_url);

        let mut warnings = Vec::new();
        let (all, unusual_keys) = source.list().await?;
        self.check_unusual(&unusual_keys, &mut warnings)?;
        let count = count_for_loading(&all);
        let files = self.choose(all, &mut warnings)?;
        if matches!(source, Source::Hub(_)) && count_for_loading(&files) == count {
            draft.params.insert(COMPLETE_PARAM.into(), "true".into());
        }
        if files.is_empty() {
            return Err(Failure::new(format!(
                "found no files to import below {}; to choose single files, name their folder and pass \
                 `--include`",
                printable(url)
            )));
        }
        let sizes = files.iter().map(|file| file.size);
        self.progress.expect(sizes.fold(0, u64::saturating_add));

        let options = AddOptions {
            pin: false,
            chunker: self.client.chunker_of(kind, draft).await?,
            ..AddOptions::default()
        };
        let client = self.client.clone().for_push();
        let (folder, adding) = client.add_streamed(&options);
        let adding = async { Ok(adding.await?) };
        let (root, ()) = futures::try_join!(adding, self.copy(&source, &files, folder))?;

        Ok(Pending::already_stored(root).with_warnings(warnings))
    }

    /// Returns the source, and a URL that names its exact commit if it has one.
    async fn open(&self, kind: Collection, url: &str) -> Result<(Source, String), Failure> {
        if let Some(repository) = url.strip_prefix("hf://") {
            let endpoint = self.source.hub_endpoint()?;
            let hub = Hub::open(endpoint, kind, repository, self.context.timeout()).await?;
            let exact_url = hub.exact_url();
            return Ok((Source::Hub(Box::new(hub)), exact_url));
        }

        let address = BucketAddress {
            url: url.into(),
            endpoint: self.source.endpoint.clone(),
            region: self.source.region.clone(),
        };
        let options = self.context.settings()?.tiers(&self.context.config()?);
        let bucket = BucketFolder::for_reading(address, &options)?;
        Ok((Source::Bucket(Box::new(bucket)), url.into()))
    }

    /// Fails if the rules select a key that is no path. One that ends in a slash marks a folder.
    fn check_unusual(&self, keys: &[String], warnings: &mut Vec<String>) -> Result<(), Failure> {
        let is_selected = self.selection()?;
        let (marks, files): (Vec<_>, Vec<_>) = keys
            .iter()
            .filter(|key| is_selected(key))
            .partition(|key| key.is_empty() || key.ends_with('/'));

        if !files.is_empty() {
            return Err(Failure::new(printable(&format!(
                "failed to import {}: no file can have such a path; rename them in the bucket, or \
                 leave them out with `--ignore`",
                name_some(&files)
            ))));
        }
        if !marks.is_empty() {
            warnings.push(format!(
                "left out the bytes of objects that mark folders: {}",
                name_some(&marks)
            ));
        }
        Ok(())
    }

    /// Whether `--include` and `--ignore` select a path.
    fn selection(&self) -> Result<impl Fn(&str) -> bool, Failure> {
        let takes_all = self.source.include.is_empty();
        let included = rules(&self.source.include)?;
        let ignored = rules(&self.files.ignore)?;
        Ok(move |path: &str| (takes_all || names(&included, path)) && !names(&ignored, path))
    }

    /// The files that a push of the same local folder would take, in the order of its walk.
    fn choose(
        &self,
        all: Vec<RemoteFile>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<RemoteFile>, Failure> {
        let is_selected = self.selection()?;

        let mut files = Vec::new();
        let mut hidden = Vec::new();
        for file in all.into_iter().filter(|file| is_selected(&file.path)) {
            for name in file.path.split('/') {
                check_name(name.as_bytes()).map_err(|error| file.failure(&error.to_string()))?;
            }

            let mut parts = file.path.split('/').map(OsStr::new);
            if !self.files.hidden && parts.any(is_hidden_from_push) {
                hidden.push(file.path);
            } else {
                files.push(file);
            }
        }

        files.order_by(|a, b| a.path.split('/').cmp(b.path.split('/')));
        // Some programs mark a folder of a bucket by an empty object of its name.
        files.dedup_by(|next, mark| {
            let is_below = |rest: &str| rest.starts_with('/');
            let is_mark = mark.object.is_some()
                && mark.size == 0
                && next.path.strip_prefix(&mark.path).is_some_and(is_below);
            if is_mark {
                std::mem::swap(next, mark);
            }
            is_mark
        });
        for pair in files.windows(2) {
            let rest = pair[1].path.strip_prefix(&pair[0].path);
            if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
                return Err(pair[0].failure("a folder or another file has the same name"));
            }
        }

        let unchecked = files
            .iter()
            .filter(|file| file.checksum.is_none() && file.object.is_none());
        let unchecked = Vec::from_iter(unchecked.map(|file| &file.path));
        if !unchecked.is_empty() {
            warnings.push(format!(
                "the server lists no checksums, so only the sizes were checked of: {}",
                name_some(&unchecked)
            ));
        }
        if !hidden.is_empty() {
            warnings.push(format!(
                "left out hidden files: {}; pass `--hidden` to include them",
                name_some(&hidden)
            ));
        }
        Ok(files)
    }

    /// Reads several ranges at once, and passes them on in order.
    async fn copy(
        &self,
        source: &Source,
        files: &[RemoteFile],
        mut folder: FolderStream,
    ) -> Result<(), Failure> {
        let reads = stream::iter(files.iter().flat_map(RemoteFile::ranges)).map(
            |(file, range)| async move {
                let bytes = source.read(file, range.clone()).await?;
                Ok::<_, Failure>((file, range, bytes))
            },
        );
        let mut pieces = reads.buffered(CONCURRENT_RANGES);

        let mut done = 0;
        let mut hasher = None;
        while let Some((file, range, bytes)) = pieces.try_next().await? {
            if range.start == 0 {
                folder.begin_file(&file.path).await;
                hasher = file
                    .checksum
                    .as_ref()
                    .map(|checksum| checksum.hasher(file.size));
            }
            if let Some(hasher) = &mut hasher {
                hasher.update(&bytes);
            }
            if range.end == file.size && hasher.take().is_some_and(|hasher| !hasher.matches()) {
                return Err(
                    file.failure("its bytes do not have the checksum that the server lists")
                );
            }

            done += bytes.len() as u64;
            folder.write(bytes).await;
            self.progress.bytes(done);
        }

        folder.finish().await;
        Ok(())
    }
}

/// The number of files without the one that the Hub adds for Git, and that no library reads.
fn count_for_loading(files: &[RemoteFile]) -> usize {
    let loaded = files.iter().filter(|file| file.path != ".gitattributes");
    loaded.count()
}

fn rules(lines: &[String]) -> Result<IgnoreRules, Failure> {
    IgnoreRules::default()
        .with_paths(lines.iter().map(String::as_str))
        .map_err(|reason| Failure::new(format!("invalid rule: {reason}")))
}

/// Whether the rules name a file, or a folder above it.
fn names(rules: &IgnoreRules, path: &str) -> bool {
    let mut folders = path.match_indices('/').map(|(end, _)| &path[..end]);
    folders.any(|folder| rules.leaves_out_path(folder.as_bytes(), true))
        || rules.leaves_out_path(path.as_bytes(), false)
}
