//! Fills the folder of an attempt: its input, and a sent program with its libraries.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::io::AsyncWriteExt;

use ipfs_kit_base::{
    Cid,
    dag::{dir::check_name, read::DirEntry},
    spawn_blocking,
};
use ipfs_kit_cluster::model::{
    bundle::FILES,
    handlers::{PROGRAM, SENT_KIND},
};
use ipfs_kit_ipfs::content::{ContentError, extract};

use super::{
    ProcessHandler, SENT_PROGRAM,
    cache::{Cache, Lease, Tree, Usage},
    folder::Folder,
    io,
    python::Interpreter,
    sandbox::{FOR_LIBRARIES, Sandbox},
    supervisor::End,
};
use crate::{Bundle, TaskContext, WorkError};

/// The maximum size of a sent single-file program.
const MAX_SENT_BYTES: u64 = 256 << 20;
/// The virtual environment of a bundle, in the attempt's folder.
const VENV: &str = ".venv";
/// The links to a handler's Python modules, in the attempt's folder.
const MODULES: &str = ".modules";
/// How often a tree is measured while its bytecode is written.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The command that the supervisor starts. Unlike in a handler's table, the arguments grant no
/// access to the files that they name.
#[derive(Default)]
pub(super) struct Launch {
    /// The program's name in errors.
    pub name: String,
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// If the program runs once per file, the input entries to skip.
    pub each: Option<Vec<String>>,
    /// Folders of the cache that the sandbox permits.
    read: Vec<PathBuf>,
    write: Vec<PathBuf>,
    leases: Vec<Lease>,
}

impl Launch {
    /// Grants the handler's sandbox access to this launch's cache folders.
    pub(crate) fn widen(&self, mut sandbox: Sandbox) -> Sandbox {
        sandbox.read.extend_from_slice(&self.read);
        sandbox.write.extend_from_slice(&self.write);
        sandbox
    }

    /// Puts a folder first in a variable such as `PATH`.
    fn prepend(&mut self, variable: &str, folder: &Path) {
        let value = self.env.entry(variable.into()).or_default();
        let separator = if value.is_empty() { "" } else { ":" };
        *value = format!("{}{separator}{value}", folder.display());
    }
}

struct Preparation<'a> {
    handler: &'a ProcessHandler,
    folder: &'a Folder,
    context: &'a TaskContext,
    launch: Launch,
}

/// Writes the program and the input into `folder`, and returns the command to start.
pub(super) async fn prepare(
    handler: &ProcessHandler,
    folder: &Folder,
    context: &TaskContext,
) -> Result<Launch, WorkError> {
    let launch = Launch {
        name: handler.table.command[0].clone(),
        command: handler.table.command.clone(),
        env: handler.table.env.clone(),
        each: context.invocation.each.clone(),
        ..Launch::default()
    };
    let mut preparation = Preparation {
        handler,
        folder,
        context,
        launch,
    };

    match context.invocation.program {
        _ if context.kind != SENT_KIND => preparation.link_modules().await?,
        Some(root) if context.invocation.is_bundle => {
            preparation.unpack_bundle(root).boxed().await?
        }
        Some(file) => preparation.write_program(file).await?,
        None => {
            return Err(WorkError::failed(format!(
                "invalid parameter `{PROGRAM}`: expected the CID of a program"
            )));
        }
    }

    if let Some(input) = context.input {
        preparation.write_input(input).boxed().await?;
    }
    Ok(preparation.launch)
}

impl Preparation<'_> {
    async fn write_input(&mut self, input: Cid) -> Result<(), WorkError> {
        let shared = self.shared_entries(input).await?;
        let content = &self.context.content;
        let events = if shared.is_empty() {
            content.walk(input).boxed()
        } else {
            let names = shared.iter().map(|entry| entry.name.clone()).collect();
            content.walk_except(input, names).boxed()
        };

        // A small DAG can expand to any number of files.
        let limit = self.handler.limits.disk;
        let out = self.folder.input();
        let outgrown = tokio::select! {
            written = extract(events, &out, input.to_string().into()).boxed() => {
                written?;
                self.folder.takes_more_than(limit).await?
            }
            grown = self.folder.outgrows(limit) => grown.map(|()| true)?,
        };
        if outgrown {
            let limit = limit >> 20;
            return Err(WorkError::failed(format!(
                "the input takes more than {limit} MiB; raise `tasks.disk` or the handler's `disk`"
            )));
        }
        self.folder.protect_input().await?;

        for entry in shared {
            check_name(&entry.name).map_err(ContentError::from)?;
            let lease = self.lease(input, entry.cid, Usage::Input, None).await?;
            blocking(&out.join(OsStr::from_bytes(&entry.name)), move |target| {
                lease.tree().link_to(target)
            })
            .await?;
        }
        Ok(())
    }

    /// The input entries that come from the cache. There are none without a sandbox, because the
    /// program could modify the cached files.
    async fn shared_entries(&self, input: Cid) -> Result<Vec<DirEntry>, WorkError> {
        let names = &self.context.invocation.shared;
        if names.is_empty() || !self.handler.table.sandbox {
            return Ok(Vec::new());
        }

        let mut entries = self.context.content.directory_links(input).boxed().await?;
        entries.retain(|entry| names.iter().any(|name| name.as_bytes() == entry.name));
        Ok(entries)
    }

    async fn write_program(&self, program: Cid) -> Result<(), WorkError> {
        let path = self.folder.path().join(SENT_PROGRAM);
        let file = tokio::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o700)
            .open(&path)
            .await;
        let mut file = file.map_err(|error| io(&path, error))?;

        let mut pieces = self.context.content.cat(program, None);
        let mut bytes = 0;
        while let Some(piece) = pieces.try_next().await? {
            bytes += piece.len() as u64;
            if bytes > MAX_SENT_BYTES {
                return Err(WorkError::failed(format!(
                    "the program is larger than {} MiB",
                    MAX_SENT_BYTES >> 20
                )));
            }
            file.write_all(&piece)
                .await
                .map_err(|error| io(&path, error))?;
        }

        file.flush().await.map_err(|error| io(&path, error))
    }

    async fn unpack_bundle(&mut self, root: Cid) -> Result<(), WorkError> {
        let Bundle {
            manifest,
            files,
            environments,
            ..
        } = Bundle::read(&self.context.content, root).await?;
        self.launch.command = [vec![format!("{FILES}/{}", manifest.entry)], manifest.args].concat();
        self.launch.name = manifest.entry;
        self.launch.env.extend(manifest.env);

        let handler = self.handler.clone();
        spawn_blocking(move || handler.refresh_python())
            .await
            .map_err(|_| WorkError::Stopped)?;
        let interpreter = self.handler.python.last();
        if manifest.python || !environments.is_empty() {
            let missing = || WorkError::Unsuited {
                message: "this worker has no python3 inside its sandbox".into(),
            };
            let python = self
                .unpack_libraries(
                    root,
                    &environments,
                    interpreter.as_ref().ok_or_else(missing)?,
                )
                .await?;
            if manifest.python {
                self.launch
                    .command
                    .insert(0, python.to_string_lossy().into_owned());
            }
        }

        let files = self.lease_code(root, files, interpreter.as_ref()).await?;
        self.launch.prepend("PYTHONPATH", &files);
        blocking(&self.folder.path().join(FILES), move |link| {
            symlink(files, link)
        })
        .await
    }

    /// Unpacks the bundle's libraries into a virtual environment, and returns the `python3` to run.
    async fn unpack_libraries(
        &mut self,
        root: Cid,
        environments: &BTreeMap<String, Cid>,
        interpreter: &Interpreter,
    ) -> Result<PathBuf, WorkError> {
        if environments.is_empty() {
            return Ok(interpreter.path.clone());
        }
        let Some(environment) = environments.get(&interpreter.python.environment()) else {
            let message = format!(
                "the bundle has no libraries for this worker's {}; pack it again",
                interpreter.python
            );
            return Err(WorkError::Unsuited { message });
        };

        let libraries = self
            .lease_code(root, *environment, Some(interpreter))
            .await?;
        self.launch.read.push(FOR_LIBRARIES.into());

        let venv = self.folder.path().join(VENV);
        self.launch
            .env
            .entry("PATH".into())
            .or_insert_with(|| self.handler.search_path());
        self.launch.prepend("PATH", &libraries.join("bin"));
        self.launch.prepend("PATH", &venv.join("bin"));

        let interpreter = interpreter.clone();
        blocking(&venv, move |venv| interpreter.create_venv(venv, &libraries)).await?;
        Ok(venv.join("bin/python3"))
    }

    /// Lets the program read and run a folder of its bundle; returns the path.
    async fn lease_code(
        &mut self,
        root: Cid,
        cid: Cid,
        python: Option<&Interpreter>,
    ) -> Result<PathBuf, WorkError> {
        let usage = Usage::Code(python.map(|interpreter| interpreter.python.version));
        let lease = self.lease(root, cid, usage, python).await?;
        self.launch.read.push(lease.tree().folder().into());
        Ok(lease.tree().path())
    }

    /// Leases the tree of `cid`, which is part of the DAG `root`, until the attempt ends.
    async fn lease(
        &mut self,
        root: Cid,
        cid: Cid,
        usage: Usage,
        python: Option<&Interpreter>,
    ) -> Result<Lease, WorkError> {
        let cache = &*self.context.cache;
        let limit = cache.limit().max(self.handler.limits.disk);

        let unpack = async {
            let tree = Tree::unpack(cache, &self.context.content, root, cid, limit).await?;
            // Python reads no bytecode for a lone script.
            if let Some(interpreter) = python
                && tree.python_files() > 1
            {
                self.compile(cache, &tree, interpreter).await?;
            }
            tree.seal(usage).await?;
            Ok::<Tree, WorkError>(tree)
        };
        let lease = cache.lease(cid, usage, unpack.boxed()).await?;

        self.launch.leases.push(lease.clone());
        Tree::check_size(
            self.launch
                .leases
                .iter()
                .map(|lease| lease.tree().bytes())
                .sum(),
            limit,
        )?;
        Ok(lease)
    }

    /// Writes a tree's bytecode, in the sandbox and within the attempt's limits.
    async fn compile(
        &self,
        cache: &Cache,
        tree: &Tree,
        interpreter: &Interpreter,
    ) -> Result<(), WorkError> {
        let command = interpreter.compiler(&tree.path());
        let launch = Launch {
            command,
            write: vec![tree.folder().into()],
            ..Launch::default()
        };
        let mut compiling = self
            .handler
            .supervise(self.folder, self.context, &launch)
            .boxed();

        let verdict = loop {
            let ended = tokio::time::timeout(MEASURE_INTERVAL, &mut compiling).await;
            tree.measure(cache).await?;
            if let Ok(verdict) = ended {
                break verdict?;
            }
        };

        if verdict.end != End::Exited(0) {
            warn!(
                end = ?verdict.end,
                printed = ?verdict.tail,
                "failed to compile a job's Python modules; imports will be slower"
            );
        }
        Ok(())
    }

    /// Lets a handler's script import the `files` beside it. Python would list their folder, which
    /// the sandbox denies.
    async fn link_modules(&mut self) -> Result<(), WorkError> {
        let table = &self.handler.table;
        let is_beside_script = |file: &&PathBuf| {
            table
                .command
                .iter()
                .any(|word| word.ends_with(".py") && Path::new(word).parent() == file.parent())
        };
        let beside = table.files.iter().filter(is_beside_script);
        let modules: BTreeMap<_, _> = beside
            .filter_map(|file| Some((file.file_name()?.to_owned(), file.clone())))
            .collect();
        if modules.is_empty() || !table.sandbox {
            return Ok(());
        }

        let links = self.folder.path().join(MODULES);
        self.launch.prepend("PYTHONPATH", &links);
        let link = move |links: &Path| {
            fs::create_dir(links)?;
            modules
                .iter()
                .try_for_each(|(name, file)| symlink(file, links.join(name)))
        };
        blocking(&links, link).await
    }
}

/// Runs `work` on the blocking pool, and adds `path` to its error.
pub(super) async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
) -> Result<T, WorkError> {
    let path = path.to_owned();
    spawn_blocking(move || work(&path).map_err(|error| io(&path, error)))
        .await
        .map_err(|_| WorkError::Stopped)?
}
