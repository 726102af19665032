//! Expands a prefix of a job's or a task's ID to the whole ID, by searching the node's lists.

use std::collections::BTreeSet;

use serde::Deserialize;

use ipfs_kit_client::{
    Client,
    route::{Json, Query, Route},
    routes,
};

use crate::cli::Failure;

/// A shorter text is more likely a mistake than a prefix.
const MIN_CHARS: usize = 4;
/// IDs are random, so among a million of them a prefix of this length has a second match with a
/// chance below one in a billion. The search ends at its first match.
const CERTAIN_CHARS: usize = 12;
/// How many IDs the error for an ambiguous prefix shows.
const SHOWN_MATCHES: usize = 5;

/// A kind of ID, and where such IDs are listed.
pub(super) struct Ids {
    noun: &'static str,
    /// The length of a whole ID.
    chars: usize,
    route: Route<Query, Json<Page>>,
    /// The parameter that selects each list.
    lists: &'static [(&'static str, &'static str)],
    /// The search leaves a list after this many records.
    max_records: usize,
    /// The command that shows all of them.
    command: &'static str,
}

pub(super) const JOBS: Ids = Ids {
    noun: "job",
    chars: 16,
    route: routes::JOBS.read_as(),
    lists: &[("foreground", "true")],
    // More than a cluster keeps.
    max_records: 25_000,
    command: "ipfs-kit job ls",
};

pub(super) const TASKS: Ids = Ids {
    noun: "task",
    chars: 53,
    route: routes::TASKS.read_as(),
    // In the order of a task's life, so that one that advances during the search is not missed.
    lists: &[
        ("state", "pending"),
        ("state", "running"),
        ("state", "failed"),
        ("state", "cancelled"),
        ("state", "timed_out"),
        ("state", "completed"),
    ],
    max_records: 5_000,
    command: "ipfs-kit task ls --state all",
};

#[derive(Deserialize)]
struct Page {
    #[serde(alias = "jobs", alias = "tasks")]
    records: Vec<Record>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct Record {
    id: String,
}

#[derive(Default)]
struct Matches {
    ids: BTreeSet<String>,
    /// Whether a list was too long to be read to its end.
    is_partial: bool,
}

impl Ids {
    /// The whole ID that begins with `text`. A whole ID costs no request.
    pub(super) async fn expand(&self, client: &Client, text: &str) -> Result<String, Failure> {
        let Ids { noun, command, .. } = self;
        if text.len() >= self.chars {
            return Ok(text.to_owned());
        }

        let quoted = text.escape_debug();
        if text.len() < MIN_CHARS {
            return Err(Failure::new(format!(
                "there is no {noun} `{quoted}`: give at least {MIN_CHARS} characters of an ID that \
                 `{command}` shows"
            )));
        }

        let Matches { ids, is_partial } = self.search(client, text).await?;
        let mut ids = Vec::from_iter(ids);
        match ids.len() {
            2.. => {
                ids.truncate(SHOWN_MATCHES);
                Err(Failure::new(format!(
                    "`{quoted}` is ambiguous: give more characters of the {noun}'s ID. It begins \
                     these:\n  {}",
                    ids.join("\n  ")
                )))
            }
            1 if is_partial => Err(Failure::new(format!(
                "there are too many {noun}s to check that `{quoted}` begins only one ID; give at \
                 least {CERTAIN_CHARS} characters. It begins {}",
                ids[0]
            ))),
            1 => Ok(ids.remove(0)),
            0 if is_partial => Err(Failure::new(format!(
                "`{quoted}` begins no ID among the first {} {noun}s of each state, and no more \
                 are searched; give the whole ID, which `{command} | grep ^{quoted}` shows",
                self.max_records
            ))),
            0 => Err(Failure::new(format!(
                "there is no {noun} `{quoted}`; run `{command}` to see the {noun}s"
            ))),
        }
    }

    async fn search(&self, client: &Client, prefix: &str) -> Result<Matches, Failure> {
        let mut matches = Matches::default();
        for &list in self.lists {
            let mut after = None::<String>;
            let mut records = 0;

            loop {
                let mut query = vec![list];
                query.extend(after.as_deref().map(|after| ("after", after)));
                let page: Page = client.call(self.route, &query).await?;

                records += page.records.len();
                let ids = page.records.into_iter().map(|record| record.id);
                matches.ids.extend(ids.filter(|id| id.starts_with(prefix)));
                if prefix.len() >= CERTAIN_CHARS && !matches.ids.is_empty() {
                    matches.is_partial = false;
                    return Ok(matches);
                }

                after = page.next;
                if after.is_none() {
                    break;
                }
                if records > self.max_records {
                    matches.is_partial = true;
                    break;
                }
            }
        }
        Ok(matches)
    }
}
