//! Adds local files without reading the unchanged ones, and sends the node only what it lacks.
//! Start with [`Client::add_incremental`].

mod blocks;
mod first;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{
    Kind,
    retry::{self, Retry},
    spawn_blocking,
    units::format_size,
};
use ipfs_kit_ipfs::content::{
    self, ContentError, LeftOut, Walker,
    local::{FileCache, ListedFile, LocalDag, Scan, hash_missing},
    stream_closed,
};
use ipfs_kit_server::http::rest::uploads::{UploadReply, UploadRequest, UploadTerms};

use super::{AddOptions, Added, ApiRequest, Client, ClientError, survey::cache_folder, upload};
use crate::{route::Route, routes};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Attempts of a request that a token's rate limit refuses: about 90 seconds in all.
const BUSY_ATTEMPTS: u32 = 60;
/// With this much hashed, the cache is saved before the upload too, which may be interrupted.
const EARLY_SAVE_BYTES: u64 = 8 << 20;

/// The options of an incremental add, in addition to those of a plain one.
#[derive(Clone)]
pub struct Incremental {
    /// Where the CIDs of unchanged files are cached; `None` disables the cache.
    pub cache_folder: Option<PathBuf>,
    /// Reads every file, whatever the cache says.
    pub rehash: bool,
    /// Whether the node runs on this machine.
    pub is_local: bool,
    /// Fills in [`Uploaded::files`].
    pub lists_files: bool,
    pub request: UploadRequest,
}

impl Incremental {
    /// Options that use the user's cache folder.
    pub fn new(rehash: bool, is_local: bool, request: UploadRequest) -> Self {
        Incremental {
            cache_folder: cache_folder("files"),
            rehash,
            is_local,
            lists_files: false,
            request,
        }
    }
}

/// The result of an incremental add.
pub struct Uploaded {
    pub added: Added,
    /// Set if only the cluster has the content. The caller pins it, and then removes the pins of
    /// this owner.
    pub lease_owner: Option<String>,
    pub warnings: Vec<String>,
    /// The files with their CIDs, if they were asked for and all are known.
    pub files: Option<Vec<ListedFile>>,
}

impl From<Added> for Uploaded {
    fn from(added: Added) -> Self {
        Uploaded {
            added,
            lease_owner: None,
            warnings: Vec::new(),
            files: None,
        }
    }
}

/// The progress of an add, shared with the threads that read files. Hashing and sending each count
/// for half of a byte's progress.
#[derive(Default)]
struct Meter {
    total: AtomicU64,
    hashed: AtomicU64,
    sent: AtomicU64,
    cancelled: CancellationToken,
}

impl Meter {
    fn done(&self) -> u64 {
        self.hashed
            .load(Relaxed)
            .midpoint(self.sent.load(Relaxed))
            .min(self.total.load(Relaxed))
    }

    /// Sets the progress of a plain add, which hashes and sends at once.
    fn set(&self, bytes: u64) {
        self.total.fetch_max(bytes, Relaxed);
        self.hashed.store(bytes, Relaxed);
        self.sent.store(bytes, Relaxed);
    }

    /// Fails if the add was cancelled.
    fn check(&self) -> Result<(), ContentError> {
        if self.cancelled.is_cancelled() {
            Err(stream_closed(()))
        } else {
            Ok(())
        }
    }
}

/// One incremental add in progress.
struct Run<'a> {
    client: &'a Client,
    paths: &'a [PathBuf],
    options: &'a AddOptions,
    incremental: &'a Incremental,
    meter: Arc<Meter>,
}

impl Client {
    /// Adds one path, or several with [`AddOptions::wrap`]. `scan` is their walk, if the caller has
    /// made it already.
    #[doc(hidden)]
    pub async fn add_incremental(
        &self,
        paths: &[PathBuf],
        options: &AddOptions,
        incremental: &Incremental,
        scan: Option<Scan>,
        mut progress: impl FnMut(u64),
    ) -> Result<Uploaded, ClientError> {
        let run = Run {
            client: self,
            paths,
            options,
            incremental,
            meter: Arc::default(),
        };
        let _cancel_on_drop = run.meter.cancelled.clone().drop_guard();

        let mut adding = Box::pin(run.add(scan));
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut adding).await {
                Ok(outcome) => return outcome.inspect(|uploaded| progress(uploaded.added.size)),
                Err(_) => progress(run.meter.done()),
            }
        }
    }
}

impl Run<'_> {
    async fn add(&self, scan: Option<Scan>) -> Result<Uploaded, ClientError> {
        let Some(roots) = upload::named_roots(self.paths, self.options)? else {
            return self.add_plain().await;
        };
        let name = match roots.last() {
            Some((_, name)) if !self.options.wrap => String::from_utf8_lossy(name).into_owned(),
            _ => String::new(),
        };

        let (scan, left_out) = match scan {
            Some(scan) => (scan, LeftOut::default()),
            None => self.scan(roots).await?,
        };
        self.meter.total.store(scan.bytes(), Relaxed);

        let mut request = UploadRequest {
            bytes: scan.bytes(),
            name: name.clone(),
            ..self.incremental.request.clone()
        };
        let terms: UploadTerms = match self
            .call(|| self.request(routes::UPLOADS_TERMS).json(&request))
            .await
        {
            // A daemon that checks whole files, or another implementation of Kubo's API.
            Err(
                ClientError::Refused {
                    kind: Kind::NotFound,
                    ..
                }
                | ClientError::Malformed { .. },
            ) => {
                info!("the daemon does not accept incremental uploads; reading all files");
                return self.add_plain().await;
            }
            terms => terms?,
        };

        let &AddOptions {
            empty_dirs,
            wrap,
            preserve_mode,
            preserve_mtime,
            ..
        } = self.options;
        let import = content::AddOptions {
            empty_dirs,
            wrap,
            preserve_mode,
            preserve_mtime,
            ..terms.import.options()?
        };

        let (scan, cache) = self.load_cache(scan, import.clone()).await?;
        if self.is_first(&terms, &scan, &cache).await {
            return self.add_first(scan, cache).await;
        }

        let mut added = Added {
            cid: String::new(),
            name,
            size: scan.bytes(),
            files: scan.count(),
            left_out,
        };
        let dag = self.build(scan, cache, import).await?;
        let root = dag.root;
        added.cid = root.to_string();
        if self.options.only_hash {
            return Ok(added.into());
        }
        check_capacity(&dag, &terms)?;

        request.bytes = dag.tsize;
        request.base = dag.previous_root().map(|root| root.to_string());
        let reply = self
            .call(|| self.request(routes::UPLOADS).arg(root).json(&request))
            .await?;
        let files = self.incremental.lists_files.then(|| dag.listing());
        let UploadReply {
            lease_owner,
            warnings,
            ..
        } = self.supply(dag, reply).await?;
        Ok(Uploaded {
            added,
            lease_owner,
            warnings,
            files: files.flatten(),
        })
    }

    async fn add_plain(&self) -> Result<Uploaded, ClientError> {
        Ok(self
            .client
            .add_form(self.paths, self.options, |bytes| self.meter.set(bytes))
            .await?
            .into())
    }

    async fn scan(&self, roots: Vec<upload::NamedRoot>) -> Result<(Scan, LeftOut), ClientError> {
        let walk = self.options.walk.clone();
        let meter = self.meter.clone();
        blocking(move || {
            let mut scan = Scan::begin();
            let mut left_out = LeftOut::default();
            for (path, name) in roots {
                let mut walker = Walker::new(&path, &name, walk.clone());
                while scan.step(&mut walker)? {
                    meter.check()?;
                }
                left_out.extend(walker.take_left_out());
            }
            Ok((scan, left_out))
        })
        .await
    }

    async fn load_cache(
        &self,
        scan: Scan,
        import: content::AddOptions,
    ) -> Result<(Scan, FileCache), ClientError> {
        let paths = self.paths.to_vec();
        let incremental = self.incremental.clone();
        blocking(move || {
            let folder = incremental.cache_folder.as_deref();
            let cache = FileCache::load(folder, &paths, &import, &scan, incremental.rehash);
            Ok((scan, cache))
        })
        .await
    }

    /// Hashes the files that the cache does not know, and builds the DAG.
    async fn build(
        &self,
        scan: Scan,
        mut cache: FileCache,
        import: content::AddOptions,
    ) -> Result<LocalDag, ClientError> {
        let meter = self.meter.clone();
        let must_save = self.options.only_hash || self.incremental.rehash;
        blocking(move || {
            let on_read = |bytes| {
                meter.hashed.fetch_add(bytes, Relaxed);
                meter.check()
            };
            let hashed = hash_missing(&scan, &mut cache.known, &import, &on_read);
            if must_save || meter.hashed.load(Relaxed) >= EARLY_SAVE_BYTES {
                cache.save(&scan);
            }
            hashed?;

            meter.hashed.store(scan.bytes(), Relaxed);
            LocalDag::build(scan, cache, import)
        })
        .await
    }

    /// A request with the options of the add.
    fn request<B, R>(&self, route: Route<B, R>) -> ApiRequest {
        ApiRequest {
            path: route.request().path,
            ..self.options.request()
        }
    }

    /// Sends a request, and repeats it while the node is busy.
    async fn call<T: DeserializeOwned>(
        &self,
        request: impl Fn() -> ApiRequest,
    ) -> Result<T, ClientError> {
        let mut retry = Retry::new(retry::SERVICE);
        for _ in 1..BUSY_ATTEMPTS {
            match self.client.send(request()).await {
                Err(ClientError::Refused {
                    kind: Kind::Busy, ..
                }) => retry.wait().await,
                reply => return reply?.json().await,
            }
        }
        self.client.send(request()).await?.json().await
    }
}

/// Fails early if the cluster cannot store the DAG.
fn check_capacity(dag: &LocalDag, terms: &UploadTerms) -> Result<(), ClientError> {
    let Some(room) = terms
        .room
        .filter(|room| dag.tsize > *room && dag.distinct_bytes() > *room)
    else {
        return Ok(());
    };

    let message = format!(
        "the content is too large for this cluster: it has {}, and the members have room for all \
         copies of only {}. Add workers, or raise their `storage.max`",
        format_size(dag.distinct_bytes()),
        format_size(room)
    );
    Err(ClientError::Refused {
        kind: Kind::Conflict,
        message,
    })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ContentError> + Send + 'static,
) -> Result<T, ClientError> {
    Ok(spawn_blocking(work).await.map_err(ContentError::joined)??)
}
