//! Datasets and models: named, numbered versions of content, with aliases, metrics and lineage.
//!
//! A version is a pinned manifest that links to its content, and a metadata record about that manifest; a move of an
//! alias is a record too (`records`). Members share them as all records, and `history` reads them. Invariants: a record is
//! written only after its pins; a version never changes; a number that two members gave at once resolves to an error, never
//! to either version. Start with [`Registry::push`].

mod error;
mod history;
mod records;
mod reference;

use std::{collections::BTreeMap, time::Duration};

use tokio::sync::Mutex;

pub use self::{
    error::RegistryError,
    history::History,
    records::{Draft, Move, Version},
    reference::{Collection, Reference, check_alias, check_name},
};
use crate::{
    base::{Cid, Codec, Hash, cid},
    cluster::Cluster,
    content::Content,
    metadata::{Entry, Metadata, Query, query::MAX_LIMIT},
    store::PinKind,
};

/// How long other members get to report records that gossip has not brought yet.
const SYNC_LIMIT: Duration = Duration::from_secs(3);
/// Most records that one request reads.
const MAX_RECORDS: usize = 100_000;

type Result<T, E = RegistryError> = std::result::Result<T, E>;

/// The datasets and models that a node knows.
pub struct Registry<'a> {
    pub content: &'a Content,
    pub metadata: &'a Metadata,
    pub cluster: Option<&'a Cluster>,
    /// Held from reading a history to appending to it.
    pub writing: &'a Mutex<()>,
}

impl Registry<'_> {
    /// Makes `root` the next version, unless the latest one equals it in everything.
    pub async fn push(&self, collection: Collection, root: Cid, draft: &Draft) -> Result<Version> {
        let cluster = self.cluster_to_write()?;
        let name = &draft.name;
        let mut record = draft.record(collection, root)?;
        for source in &draft.sources {
            record.derived_from.push(self.source(source).await?);
        }
        let _adding = self.content.repo().blocks().adding();
        Box::pin(self.content.fetch(&root)).await?;
        record.size = self.content.node_stat(&root.into()).await?.cumulative_size;

        let _writing = self.writing.lock().await;
        self.sync().await;
        let history = self.read(collection, name).await?;
        let number = history.number_for(&record);
        records::set_number(&mut record, number);
        record.check()?;
        let manifest = vec![records::manifest(&record, root)];
        let id =
            Box::pin(self.content.dag_put(manifest, Codec::DagJson, Codec::DagCbor, Hash::Sha2_256, false)).await?[0];
        Box::pin(self.content.pin(&id, PinKind::Recursive, Some(format!("{collection}:{name}@{number}")))).await?;
        let is_new = !history.versions.iter().any(|version| version.id == id.to_string());
        // Pinning again would reset a number of copies that was chosen since.
        if let Some(cluster) = cluster
            && (is_new || cluster.pin_status(id).await?.is_none())
        {
            cluster.pin_add(vec![id]).await?;
        }
        let mut new = Vec::from_iter(is_new.then_some((id, Some(record))));
        new.extend(draft.aliases.iter().filter_map(|alias| history.moved(alias, Some(&id.to_string()))));
        if !new.is_empty() {
            self.metadata.put(new).await?;
        }
        self.get(collection, &Reference::of_id(name, id)).await
    }

    /// Points an alias to a version; with `remove` to none. Returns the version that gets or loses it.
    pub async fn tag(
        &self,
        collection: Collection,
        reference: &Reference,
        alias: &str,
        remove: bool,
    ) -> Result<Version> {
        check_alias(alias)?;
        self.cluster_to_write()?;
        let _writing = self.writing.lock().await;
        self.sync().await;
        let history = self.read(collection, &reference.name).await?;
        let selector = if remove { &reference::Selector::Alias(alias.into()) } else { &reference.selector };
        let id = &history.select(selector)?.id;
        if let Some(record) = history.moved(alias, (!remove).then_some(id.as_str())) {
            self.metadata.put(vec![record]).await?;
        }
        self.get(collection, &Reference::of_id(&reference.name, cid::parse(id)?)).await
    }

    pub async fn get(&self, collection: Collection, reference: &Reference) -> Result<Version> {
        let mut version = self.read_with(collection, reference).await?.select(&reference.selector)?.clone();
        self.name_sources(&mut version).await?;
        Ok(version)
    }

    pub async fn log(&self, collection: Collection, name: &str) -> Result<History> {
        let mut history = self.read_with(collection, &Reference::latest(name)?).await?;
        history.require_versions()?;
        for version in &mut history.versions {
            self.name_sources(version).await?;
        }
        Ok(history)
    }

    /// The latest version of each name, in the order of the names.
    pub async fn list(&self, collection: Collection) -> Result<Vec<Version>> {
        let mut by_name = BTreeMap::<String, Vec<Entry>>::new();
        for entry in self.entries(collection, "").await? {
            let name = entry.record.as_ref().and_then(|record| record.name.clone());
            by_name.entry(name.unwrap_or_default()).or_default().push(entry);
        }
        let mut latest = Vec::new();
        for (name, entries) in by_name {
            latest.extend(History::new(collection, &name, &entries).versions.into_iter().next());
        }
        for version in &mut latest {
            self.name_sources(version).await?;
        }
        Ok(latest)
    }

    /// The cluster that keeps copies. Fails where a change would not reach the other members.
    fn cluster_to_write(&self) -> Result<Option<&Cluster>> {
        match (Cluster::role_on_disk(self.content.repo().dir())?, self.cluster) {
            (None, _) => Ok(None),
            (Some(crate::base::Role::Leecher), _) => Err(RegistryError::Leecher),
            (Some(_), None) => Err(RegistryError::NoDaemon),
            (Some(_), cluster) => Ok(cluster),
        }
    }

    /// The CID of a source: the id of `dataset:REFERENCE` or `model:REFERENCE`, or the text itself.
    async fn source(&self, text: &str) -> Result<Cid> {
        let wrong =
            || RegistryError::Invalid(format!("{text:?} is no source; write dataset:NAME, model:NAME@3 or a CID"));
        let Some((collection, reference)) = text.split_once(':') else { return cid::parse(text).map_err(|_| wrong()) };
        let version = self.get(collection.parse().map_err(|_| wrong())?, &reference.parse()?).await?;
        Ok(cid::parse(&version.id)?)
    }

    async fn name_sources(&self, version: &mut Version) -> Result<()> {
        for source in &mut version.sources {
            let entries = self.metadata.get(cid::parse(&source.cid)?).await?;
            source.reference = entries.iter().find_map(Version::read).map(|found| found.reference);
        }
        Ok(())
    }

    /// The history of a name, after asking other members if it lacks the version.
    async fn read_with(&self, collection: Collection, reference: &Reference) -> Result<History> {
        let history = self.read(collection, &reference.name).await?;
        if history.select(&reference.selector).is_ok() {
            return Ok(history);
        }
        self.sync().await;
        self.read(collection, &reference.name).await
    }

    async fn read(&self, collection: Collection, name: &str) -> Result<History> {
        Ok(History::new(collection, name, &self.entries(collection, &format!("name=\"{name}\"")).await?))
    }

    /// The matching records of a collection. Pages overlap by a millisecond, so some may be there twice.
    async fn entries(&self, collection: Collection, condition: &str) -> Result<Vec<Entry>> {
        let (mut entries, mut until_ms) = (Vec::<Entry>::new(), None);
        while entries.len() < MAX_RECORDS {
            let page = if until_ms.is_some() { "time<=0s" } else { "" };
            let text = format!("{condition} type={}* {page}", records::media_type(collection));
            let query = Query { limit: MAX_LIMIT, ..Query::parse(&text, until_ms.unwrap_or_default())? };
            let found = self.metadata.find(query).await?.entries;
            until_ms = found.get(MAX_LIMIT - 1).map(|oldest| oldest.stamp.ms);
            entries.extend(found);
            if until_ms.is_none() {
                return Ok(entries);
            }
        }
        Err(RegistryError::TooMany(MAX_RECORDS))
    }

    async fn sync(&self) {
        // A node that is alone or cut off works with the records that it has.
        let _ = tokio::time::timeout(SYNC_LIMIT, self.metadata.sync()).await;
    }
}
