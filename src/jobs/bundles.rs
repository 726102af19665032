//! Packs a [bundle](ipfs_kit_cluster::model::bundle) on the node, and adds a stage's program to the
//! parameters of its tasks.

use std::{collections::BTreeMap, time::Duration};

use futures::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind, dag::ImportParams};
use ipfs_kit_cluster::{
    ClusterError,
    model::{
        bundle::{FILES, MANIFEST, Manifest, Python},
        handlers::{self, SENT_KIND},
    },
};
use ipfs_kit_member::Cluster;
use ipfs_kit_worker::{Bundle, WorkError};

use super::{Error, Jobs, run::Run, spec::Plan};

/// How long a new bundle is kept from garbage collection. The job's input may be added meanwhile.
const BUNDLE_TTL: Duration = Duration::from_secs(3600);
/// How long to wait for a worker that runs this node's programs.
const WORKERS_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between polls for such a worker.
const WORKERS_INTERVAL: Duration = Duration::from_millis(200);

/// The Python interpreters on the workers that would run this node's programs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerPythons {
    /// The oldest patch release of each kind, by the name of its environment in a bundle.
    pub pythons: BTreeMap<String, Python>,
}

/// The parts of a bundle, which the node stores already.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BundleParts {
    /// How the program is started.
    pub manifest: Manifest,
    /// CID of the program's folder.
    pub files: String,
    /// CIDs of folders with installed packages, by the names of their environments.
    #[serde(default)]
    pub environments: BTreeMap<String, String>,
}

/// A stored bundle.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PackedBundle {
    /// CID of the bundle, for a job's `program`
    pub cid: String,
}

impl Jobs {
    /// Lists the Python interpreters of the connected workers, or of this node if `is_local` or
    /// without a cluster. Fails if no worker runs bundles.
    pub async fn pythons(&self, is_local: bool) -> Result<WorkerPythons, Error> {
        let is_local = is_local || self.for_owner().runs_programs_alone().await;
        let has_workers = |cluster: &Cluster| {
            !is_local && !matches!(cluster.check_member(), Err(ClusterError::NotMember))
        };
        // The owner's programs run here without a setting. The job itself checks who sends it.
        let jobs = Jobs {
            cluster: self.cluster.clone().filter(has_workers),
            ..self.for_owner()
        };

        let polling = async {
            loop {
                match jobs
                    .handlers(SENT_KIND, self.content.repo().peer_id())
                    .await
                {
                    Ok(none) if none.is_empty() => tokio::time::sleep(WORKERS_INTERVAL).await,
                    answer => return answer,
                }
            }
        };
        let Ok(answer) = tokio::time::timeout(WORKERS_TIMEOUT, polling.boxed()).await else {
            let message = "no worker that runs this node's programs is responding; check \
                 `ipfs-kit cluster status`";
            return Err(Error::refused(Kind::Offline, message));
        };

        let handlers = answer?;
        if !handlers.iter().any(|handler| handler.bundles) {
            let message = "programs with libraries, folders, arguments or variables need a newer \
             release; upgrade the masters and at least one worker";
            return Err(Error::Invalid(message.into()));
        }

        let mut all: Vec<Python> = handlers
            .into_iter()
            .flat_map(|handler| handler.pythons)
            .collect();
        all.sort();

        let mut pythons = BTreeMap::new();
        for python in all {
            pythons.entry(python.environment()).or_insert(python);
        }
        Ok(WorkerPythons { pythons })
    }

    /// Assembles a bundle from stored parts, and holds it for [`BUNDLE_TTL`].
    pub async fn pack(&self, parts: BundleParts) -> Result<PackedBundle, Error> {
        let BundleParts {
            manifest,
            files,
            environments: mut folders,
        } = parts;
        manifest
            .check()
            .and_then(|()| manifest.needs(folders.keys()))
            .map_err(Error::Invalid)?;
        folders.insert(FILES.into(), files);

        // The CID must not depend on this node's settings.
        let jobs = Jobs {
            content: self.content.offline(),
            import: ImportParams::default(),
            ..self.clone()
        };

        let mut entries = Vec::new();
        for (name, path) in &folders {
            let (entry, is_folder) = jobs.link(name, jobs.resolve(path).await?).await?;
            if !is_folder {
                return Err(Error::Invalid(format!(
                    "invalid bundle: `{name}` is not a folder"
                )));
            }
            entries.push(entry);
        }

        let storing = async {
            entries.push(jobs.put_file(MANIFEST, manifest.to_json()).await?);
            jobs.content
                .put_directory(&entries, &jobs.import)
                .await
                .map(|(root, _)| root)
        };
        let (root, hold) = jobs.write_held(storing.boxed()).await?;
        if !jobs.content.has_all_blocks(&root).boxed().await? {
            return Err(Error::refused(
                Kind::NotFound,
                "blocks of the bundle are missing on this node; pack it again",
            ));
        }

        self.tasks.spawn("lease of a bundle", async move {
            tokio::time::sleep(BUNDLE_TTL).await;
            drop(hold);
        });
        Ok(PackedBundle {
            cid: root.to_string(),
        })
    }
}

impl Run<'_> {
    /// Names the program in a stage's parameters. A bundle also restricts the workers, and its
    /// manifest is returned.
    pub(crate) async fn send_program(
        &self,
        params: &mut BTreeMap<String, String>,
        program: Cid,
    ) -> Result<Option<Manifest>, Error> {
        handlers::send_program(params, program, self.author);
        let (_, is_folder) = self.jobs.link("", program).await?;
        if !is_folder {
            return Ok(None);
        }

        let bundle =
            Bundle::read(&self.jobs.content, program)
                .await
                .map_err(|error| match error {
                    WorkError::Content(error) => Error::Content(error),
                    error => Error::Invalid(error.to_string()),
                })?;
        for need in &bundle.needs {
            handlers::add_need(params, need);
        }
        Ok(Some(bundle.manifest))
    }

    /// Tells the workers to cache the `with` entries. Skipped if any worker runs an earlier
    /// release, which would pass the unknown parameter on to the program.
    pub(crate) async fn share_entries(&self, params: &mut BTreeMap<String, String>, plan: &Plan) {
        if !plan.with.is_empty()
            && let Ok(handlers) = self.jobs.handlers(&plan.kind, self.author).await
            && handlers.iter().all(|handler| handler.caches)
        {
            handlers::share_entries(
                params,
                &Vec::from_iter(plan.with.keys().map(String::as_str)),
            );
        }
    }
}
