//! Datasets and models in jobs: inputs such as `dataset:photos@3/train`, and the push of a result
//! with its lineage.

use futures::FutureExt;

use ipfs_kit_base::{Cid, HasKind, Kind};
use ipfs_kit_datasets::{
    Collection, Draft, Location, RegistryError, Version, check_name, is_reference, split_reference,
};
use ipfs_kit_member::job_leader::JobLeader;

use super::{Error, Job, Jobs};

impl Job {
    /// The version that the job pushes, if any.
    pub(super) fn draft(&self) -> Result<Option<(Collection, Draft)>, Error> {
        let Some(target) = &self.push else {
            return if self.sources.is_empty() {
                Ok(None)
            } else {
                Err(Error::Invalid("`sources` requires `push`".into()))
            };
        };
        let Some((collection, name)) = split_reference(target) else {
            return Err(Error::Invalid(format!(
                "invalid push target {target:?}: expected `dataset:NAME` or `model:NAME`"
            )));
        };

        let draft = Draft {
            name: check_name(name)?,
            message: self.name.clone(),
            params: self.params.clone(),
            sources: self.sources.clone(),
            ..Draft::default()
        };
        Ok(Some((collection, draft)))
    }
}

impl Jobs {
    /// Replaces the job's paths, names and references by CIDs, so that its inputs cannot change,
    /// and returns the CIDs. A job that pushes records the resolved versions in `sources`.
    pub(super) async fn resolve_inputs(&self, job: &mut Job) -> Result<Vec<Cid>, Error> {
        let mut cids = Vec::new();
        let mut sources = Vec::new();
        for input in job.inputs() {
            let mut version_id = None;
            if is_reference(input) {
                let location = self.locate(input).boxed().await?;
                *input = location.address();
                version_id = Some(location.version.id);
            }

            let cid = self.resolve(input).await?;
            *input = cid.to_string();
            cids.push(cid);

            let source = version_id.unwrap_or_else(|| cid.to_string());
            if !sources.contains(&source) {
                sources.push(source);
            }
        }

        if job.push.is_some() && job.sources.is_empty() {
            job.sources = sources;
        }
        Ok(cids)
    }

    /// Looks up an input that begins with a dataset or a model.
    async fn locate(&self, input: &str) -> Result<Location, Error> {
        let location = self.registry.locate(input).await?;
        if location.version.stale {
            let message = format!(
                "{input} cannot be looked up without the cluster's leader; it was last known as {}",
                location.address()
            );
            return Err(Error::refused(Kind::Offline, message));
        }
        Ok(location)
    }

    /// The chunker that the name which a job pushes to remembers.
    pub(super) async fn chunker_of(&self, job: &Job) -> Result<Option<String>, Error> {
        let Some((collection, draft)) = job.draft()? else {
            return Ok(None);
        };
        Ok(self.registry.chunker(collection, &draft.name).await?)
    }

    /// Checks, before any task runs, that this node could push the job's result.
    pub(super) async fn check_push(&self, job: &Job) -> Result<(), Error> {
        let Some((collection, draft)) = job.draft()? else {
            return Ok(());
        };

        // The input stands in for the result.
        let root = self.resolve(&job.over).await?;
        Ok(self
            .registry
            .record_of_push(collection, root, &draft)
            .boxed()
            .await?
            .check()
            .map_err(RegistryError::from)?)
    }

    /// Pushes the result if the job has `push`. Idempotent: a new leader that repeats the push
    /// finds the same version. A detached job passes its `leader`.
    pub(super) async fn push(
        &self,
        leader: Option<&JobLeader>,
        job: &Job,
        result: Cid,
    ) -> Result<Option<Version>, Error> {
        let Some((collection, draft)) = job.draft()? else {
            return Ok(None);
        };

        if self.content.node_stat(&result.into()).boxed().await?.links == 0 {
            let reason = "no task produced any output, so nothing was pushed; a program must write \
             to `output/`, or to standard output with `--each`";
            return Err(Error::Invalid(reason.into()));
        }

        let pushed = self
            .registry
            .push_fenced(collection, result, &draft, true, leader)
            .boxed()
            .await;

        pushed.map(Some).map_err(|error| {
            // A detached job waits for the members that keep its copies.
            let kind = if matches!(error, RegistryError::TooFewCopies { .. }) {
                Kind::Busy
            } else {
                error.kind()
            };
            let hint = format!(
                "run `ipfs-kit {collection} push {} {result}` to retry",
                draft.name
            );
            Error::refused(
                kind,
                format!("all tasks completed, but the push failed: {error}; {hint}"),
            )
        })
    }
}
