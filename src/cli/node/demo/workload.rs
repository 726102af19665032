//! The demo's later steps, which put the cluster to use: a pin, a search, a setting, two datasets, a
//! model and two jobs.

use std::fs;

use serde::Deserialize;
use serde_json::Value;

use ipfs_kit_cluster::ReplicaState;
use ipfs_kit_jobs::JobState;

use super::{
    daemons::{Daemons, items, text},
    input::Input,
    model, shapes,
    steps::LEECHER,
};

const MODEL: &str = "next-byte";
const SHAPES: &str = "shapes";
const ADDED_LINE: &str = "\nThe demo has added this line.\n";

/// The steps that run on the master whose dashboard the demo names.
pub(super) struct Workload<'a> {
    pub daemons: &'a Daemons,
    pub master: &'a str,
    pub input: &'a Input,
}

impl Workload<'_> {
    /// Runs the steps on the input, which was added as `cid`.
    pub(super) async fn run(&self, cid: &str) -> Result<(), String> {
        self.pin(cid).await?;
        self.tag(cid).await?;
        self.change_setting().await?;

        let [original, changed] = self.edit(cid).await?;
        let dataset = self.push_dataset(&original, &changed).await?;
        self.push_model(&dataset).await?;
        self.push_shapes().await?;

        self.run_job(
            "A detached job counts the words again, in many tasks",
            "count-words",
            &original,
        )
        .await?;
        self.run_job(
            "The same job runs over the changed folder",
            "recount-words",
            &changed,
        )
        .await
    }

    async fn call(&self, args: &[&str]) -> Result<Value, String> {
        self.daemons.call_with_retries(self.master, args).await
    }

    async fn pin(&self, cid: &str) -> Result<(), String> {
        let name = &self.input.name;
        let step = self.daemons.reporter.step(format!(
            "The cluster pins the content as '{name}', with two copies"
        ));
        self.call(&[
            "cluster",
            "pin",
            "add",
            cid,
            "--name",
            name,
            "--label",
            "from=demo",
            "--copies",
            "2",
        ])
        .await?;

        let has_copies = |pin: &Value| pin["complete"].as_u64() >= Some(2);
        let pin = self
            .daemons
            .poll(
                self.master,
                &["cluster", "pin", "status", cid],
                "two copies",
                has_copies,
            )
            .await?;

        let complete =
            items(&pin, "copies").filter(|copy| copy["state"] == ReplicaState::Pinned.name());
        let holders = complete
            .filter_map(|copy| copy["peer"].as_str())
            .map(|peer| self.daemons.name_of(peer));
        step.done(format!(
            "complete copies are on {}",
            Vec::from_iter(holders).join(" and ")
        ));
        Ok(())
    }

    async fn tag(&self, cid: &str) -> Result<(), String> {
        let step = self.daemons.reporter.step(format!(
            "{} tags it, and the leecher searches for the tag",
            self.master
        ));
        let name = &self.input.name;
        self.call(&[
            "meta",
            "put",
            cid,
            "--name",
            name,
            "--title",
            "The demo's input",
            "--tag",
            "demo",
        ])
        .await?;

        let has_record = |found: &Value| items(found, "records").any(|record| record["cid"] == cid);
        self.daemons
            .poll(
                LEECHER,
                &["meta", "query", "tag=demo"],
                "the record",
                has_record,
            )
            .await?;
        step.done(format!("'tag=demo' finds {cid}"));
        Ok(())
    }

    async fn change_setting(&self) -> Result<(), String> {
        let step = self
            .daemons
            .reporter
            .step("A setting changes for the whole cluster: lost copies are replaced sooner");
        let setting = self
            .call(&["cluster", "config", "set", "pins.repair_delay", "45s"])
            .await?;
        step.done(format!(
            "pins.repair_delay is {} s since revision {}",
            setting["value"], setting["revision"]
        ));
        Ok(())
    }

    /// Changes one file of a copy in the files tree. Returns the CIDs of its folder before and
    /// after that.
    async fn edit(&self, cid: &str) -> Result<[String; 2], String> {
        let title = format!(
            "{} copies the content into its files tree, and changes one file there",
            self.master
        );
        let step = self.daemons.reporter.step(title);
        let folder = format!("/{}", self.input.name);
        let file = format!("{folder}/{}", self.input.first_file()?);

        let copy = if self.input.path.is_file() {
            &file
        } else {
            &folder
        };
        self.call(&["files", "cp", "--parents", &format!("/ipfs/{cid}"), copy])
            .await?;
        let original = text(&self.call(&["files", "stat", &folder]).await?, "cid")?;

        let line = self.write_file("line.txt", ADDED_LINE)?;
        let size = self.call(&["files", "stat", &file]).await?["size"].to_string();
        self.call(&["files", "write", "--offset", &size, &file, &line])
            .await?;
        let changed = text(&self.call(&["files", "stat", &folder]).await?, "cid")?;

        step.done(format!(
            "{file:?} has another line, and {folder} is now {changed}"
        ));
        Ok([original, changed])
    }

    /// Pushes both folders as versions of a dataset, and returns the reference of the first.
    async fn push_dataset(&self, original: &str, changed: &str) -> Result<String, String> {
        let step = self
            .daemons
            .reporter
            .step("Both states of the folder become versions of a dataset");
        let name = &self.input.name;

        let first = self
            .call(&[
                "dataset",
                "push",
                name,
                original,
                "--message",
                "The original files",
            ])
            .await?;
        let reference = text(&first, "reference")?;
        step.say(format!("{reference} is {original}"));

        let second = self
            .call(&[
                "dataset",
                "push",
                name,
                changed,
                "--message",
                "Add a line to one file",
            ])
            .await?;
        step.done(format!("{} is {changed}", text(&second, "reference")?));
        Ok(reference)
    }

    async fn push_model(&self, dataset: &str) -> Result<(), String> {
        let title = format!(
            "The demo trains a tiny model on the files of {dataset}: which byte follows which"
        );
        let step = self.daemons.reporter.step(title);

        let sample = model::read_text(&self.input.files)
            .map_err(|error| format!("failed to read the input: {error}"))?;
        let Some(model) = model::train(&sample) else {
            step.done("skipped: the input is too short to train and test a model");
            return Ok(());
        };

        let table = serde_json::to_string(&model.next_byte).map_err(|error| error.to_string())?;
        let file = self.write_file("model.json", &table)?;
        let accuracy = format!("accuracy={:.3}", model.accuracy);
        let size = format!("text_bytes={}", sample.len());

        let mut push = vec![
            "model", "push", MODEL, &file, "--from", dataset, "--alias", "baseline",
        ];
        push.extend([
            "--metric",
            &accuracy,
            "--param",
            &size,
            "--message",
            "Predict each byte from the one before",
        ]);
        let version = text(&self.call(&push).await?, "reference")?;
        step.done(format!(
            "{version} has {accuracy} on {} held-out bytes",
            model.tested
        ));
        Ok(())
    }

    async fn push_shapes(&self) -> Result<(), String> {
        let title =
            "The demo draws pictures, and pushes them with a table for the dashboard to show";
        let step = self.daemons.reporter.step(title);

        let folder = self.daemons.folder.join("shapes");
        let pictures = shapes::write(&folder)
            .map_err(|error| format!("failed to write {}: {error}", folder.display()))?;

        // The user's input may have the same name.
        let name = if self.input.name == SHAPES {
            "drawn-shapes"
        } else {
            SHAPES
        };
        let folder = folder.to_string_lossy();
        let push = [
            "dataset",
            "push",
            name,
            &folder,
            "--message",
            "Draw the shapes",
        ];
        let version = text(&self.call(&push).await?, "reference")?;
        step.done(format!(
            "{version} has {pictures} pictures, shapes.csv and a README"
        ));
        Ok(())
    }

    async fn run_job(&self, title: &str, name: &str, folder: &str) -> Result<(), String> {
        let step = self.daemons.reporter.step(title);
        let run = [
            "job",
            "run",
            "word-count",
            "--over",
            folder,
            "--name",
            name,
            "--reuse",
            "--detach",
        ];
        let id = text(&self.call(&run).await?, "id")?;
        step.say(format!("job {id}"));

        let state_of = |job: &Value| JobState::deserialize(&job["state"]).ok();
        let mut ended_tasks = 0;
        let has_ended = |job: &Value| {
            if let Some(ended) = job["ended"].as_u64().filter(|ended| *ended > ended_tasks) {
                ended_tasks = ended;
                self.daemons.reporter.progress.advance();
            }
            state_of(job).is_none_or(JobState::has_ended)
        };
        let job = self
            .daemons
            .poll(
                self.master,
                &["job", "status", &id],
                "the job's end",
                has_ended,
            )
            .await?;
        if state_of(&job) != Some(JobState::Completed) {
            let reason = job["error"].as_str().unwrap_or("no reason given");
            return Err(format!(
                "job {id} ended as {}: {reason}",
                text(&job, "state")?
            ));
        }

        let results = text(&job, "cid")?;
        step.done(format!(
            "{} of {} results were reused; all are in {results}",
            job["reused"], job["entries"]
        ));
        Ok(())
    }

    /// Writes a file into the demo's folder, and returns its path.
    fn write_file(&self, name: &str, content: &str) -> Result<String, String> {
        let path = self.daemons.folder.join(name);
        fs::write(&path, content)
            .map_err(|error| format!("failed to write {}: {error}", path.display()))?;
        Ok(path.to_string_lossy().into_owned())
    }
}
