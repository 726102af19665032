//! Founds and joins clusters, and waits for their status.

use std::path::Path;

use serde_json::Value;

use super::{Daemon, Start, eventually, text_at};

impl Daemon {
    /// Starts a daemon and makes it the first master of a new cluster.
    pub fn found(repo: &Path, start: &Start) -> Daemon {
        let master = Daemon::start(repo, start);
        master.json(&["cluster", "init"]);
        master
    }

    /// As [`Daemon::found`], for a cluster that serves outsiders.
    pub fn found_public(repo: &Path, start: &Start) -> Daemon {
        let master = Daemon::start(repo, start);
        master.json(&["cluster", "init", "--public"]);
        master
    }

    /// Creates a token with which a node joins this master's cluster.
    pub fn join_token(&self, role: &str) -> String {
        let created = self.json(&["cluster", "token", "create", "--role", role]);
        text_at(&created, "token")
    }

    /// Starts a daemon on `repo` that joins this master's cluster with a new token.
    pub fn admit(&self, repo: &Path, role: &str, start: Start) -> Daemon {
        let token = self.join_token(role);
        let address = self.address();
        let join = Some((address.as_str(), token.as_str(), role));
        Daemon::start(repo, &Start { join, ..start })
    }

    /// Polls the cluster status until `wanted` accepts it.
    #[track_caller]
    pub fn status_when(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let out = self.run(&["cluster", "status", "--format", "json"]);
            let status: Value = serde_json::from_slice(&out.stdout).ok()?;
            wanted(&status).then_some(status)
        })
    }
}

/// The members with a role in a cluster status.
pub fn with_role<'a>(status: &'a Value, role: &str) -> Vec<&'a Value> {
    status["members"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|m| m["role"] == role)
        .collect()
}

/// The number of voting masters in a cluster status.
pub fn voter_count(status: &Value) -> usize {
    with_role(status, "master")
        .iter()
        .filter(|master| master["voter"] == true)
        .count()
}

/// A cluster of masters, workers and a leecher that knows only the first master's address.
pub struct Cluster {
    _folder: tempfile::TempDir,
    pub namespace: String,
    pub masters: Vec<Daemon>,
    pub workers: Vec<Daemon>,
    pub leecher: Daemon,
}

impl Cluster {
    /// Starts the cluster; returns when every master is a voter and every worker is alive.
    pub fn start(masters: usize, workers: usize) -> Cluster {
        Self::start_with(masters, workers, &["cluster", "init"])
    }

    /// As [`Cluster::start`], for a cluster that serves outsiders.
    pub fn start_public(masters: usize, workers: usize) -> Cluster {
        Self::start_with(masters, workers, &["cluster", "init", "--public"])
    }

    /// As [`Cluster::start`], for a test that expects no election: the masters wait for seconds
    /// before they replace a leader that a busy machine has delayed.
    pub fn start_with_stable_leader(masters: usize, workers: usize) -> Cluster {
        Self::start_with(masters, workers, &["cluster", "init", "--timing", "wan"])
    }

    fn start_with(masters: usize, workers: usize, init: &[&str]) -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        let unique = folder
            .path()
            .file_name()
            .unwrap()
            .to_string_lossy()
            .replace('.', "");
        let namespace = format!("journey-{unique}");
        let repo = |name: String| folder.path().join(name);
        let plain = Start::in_namespace(&namespace);

        let first = Daemon::start(&repo("master-0".into()), &plain);
        first.json(init);
        let address = first.address();
        let join = |name: String, token: &str, role: &str| {
            Daemon::start(
                &repo(name),
                &Start {
                    join: Some((&address, token, role)),
                    ..plain.clone()
                },
            )
        };

        let master_token = first.join_token("master");
        let more: Vec<_> = (1..masters)
            .map(|n| join(format!("master-{n}"), &master_token, "master"))
            .collect();
        let worker_token = first.join_token("worker");
        let workers: Vec<_> = (0..workers)
            .map(|n| join(format!("worker-{n}"), &worker_token, "worker"))
            .collect();
        let leecher = join("leecher".into(), &first.join_token("leecher"), "leecher");
        let masters = std::iter::once(first).chain(more).collect::<Vec<_>>();

        masters[0].status_when("every master votes and every worker is alive", |status| {
            let alive = with_role(status, "worker")
                .iter()
                .filter(|worker| worker["state"] == "alive")
                .count();
            voter_count(status) == masters.len() && alive == workers.len()
        });

        Cluster {
            _folder: folder,
            namespace,
            masters,
            workers,
            leecher,
        }
    }

    /// Restarts a member on its repo.
    pub fn restart(&self, repo: &Path) -> Daemon {
        Daemon::start(repo, &Start::in_namespace(&self.namespace))
    }
}
