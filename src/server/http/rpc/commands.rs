//! `commands`, which lists the routes, and what to use instead of those that only Kubo has.

use axum::{Json, http::Method};
use schemars::JsonSchema;
use serde::Serialize;

use crate::http::{Route, Scope, route::table};

const PREFIX: &str = "/api/v0/";

/// Kubo's routes, present and past, with their replacements. An entry covers the routes below it;
/// the first match counts.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("commands/completion", "run `ipfs-kit completions SHELL`"),
    (
        "config/edit",
        "edit the file that `ipfs-kit config show` names",
    ),
    (
        "config/profile",
        "run `ipfs-kit config set` for `network.profile` or `import.profile`",
    ),
    ("config/replace", "use config for each key"),
    ("daemon", "run `ipfs-kit daemon`"),
    ("dht/findpeer", "use routing/findpeer"),
    ("dht/findprovs", "use routing/findprovs"),
    ("dht/get", "use routing/get"),
    ("dht/provide", "use routing/provide"),
    ("dht/put", "use routing/put"),
    (
        "dht",
        "use routing/findpeer, or stats/dht for the routing table",
    ),
    ("diag/datastore", "use repo/stat and repo/verify"),
    (
        "diag",
        "use GET /health and GET /metrics, or run `ipfs-kit doctor`",
    ),
    ("dns", "use name/resolve"),
    ("file", "use ls"),
    (
        "filestore",
        "add always copies a file into the repo; use refs/local and repo/verify",
    ),
    ("init", "run `ipfs-kit init`"),
    (
        "key/export",
        "the API never returns private keys; run `ipfs-kit key export` on the node's machine",
    ),
    (
        "key/rotate",
        "create a new repo, and fill it with `ipfs-kit repo export` and `ipfs-kit repo import`",
    ),
    ("mount", "run `ipfs-kit mount`"),
    (
        "name/pubsub",
        "use name/publish with a short ttl, and name/resolve",
    ),
    ("object/diff", "compare the results of refs or ls"),
    ("object/links", "use refs or ls"),
    ("object/new", "use files/mkdir or dag/put"),
    ("object/patch", "use files/cp, files/rm and files/write"),
    ("object/put", "use dag/put"),
    ("object/stat", "use files/stat or dag/stat"),
    ("object", "use dag/get"),
    (
        "p2p",
        "use pubsub/pub for messages, or an SSH tunnel for ports",
    ),
    (
        "provide/clear",
        "the queue empties by itself; provide/stat shows it",
    ),
    ("provide/once", "use routing/provide"),
    (
        "pubsub/reset",
        "restart the daemon, which forgets the messages that it has seen",
    ),
    ("repo/fsck", "use repo/verify"),
    (
        "repo/migrate",
        "stop the daemon and run `ipfs-kit repo migrate`",
    ),
    ("swarm/limit", "use swarm/resources"),
    ("swarm/stats", "use swarm/resources"),
    ("tar", "use add and get"),
    ("update", "install the new program and restart the daemon"),
    ("urlstore", "download the file and use add"),
    ("version", "use version"),
];

pub(super) fn rows() -> Vec<Route> {
    vec![Route::post(
        "/api/v0/commands",
        Scope::Read,
        "List the routes below `/api/v0`, with their options",
        commands,
    )]
}

#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct KuboCommand {
    name: &'static str,
    subcommands: Vec<KuboCommand>,
    options: Vec<KuboOption>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct KuboOption {
    names: Vec<&'static str>,
}

impl KuboCommand {
    /// The subcommand `name`, inserted in sorted order if it is missing.
    fn subcommand(&mut self, name: &'static str) -> &mut KuboCommand {
        let found = self
            .subcommands
            .binary_search_by_key(&name, |command| command.name);
        let at = found.unwrap_or_else(|at| {
            self.subcommands.insert(
                at,
                KuboCommand {
                    name,
                    ..KuboCommand::default()
                },
            );
            at
        });
        &mut self.subcommands[at]
    }
}

/// The routes of Kubo's API, by their paths without the prefix.
fn served() -> impl Iterator<Item = (&'static str, &'static Route)> {
    table()
        .iter()
        .filter(|route| route.method == Method::POST)
        .filter_map(|route| Some((route.path.strip_prefix(PREFIX)?, route)))
}

async fn commands() -> Json<KuboCommand> {
    let mut root = KuboCommand {
        name: "ipfs",
        ..KuboCommand::default()
    };
    for (path, route) in served() {
        let options = route.params.iter().filter(|param| param.name != "arg");
        let command = path.split('/').fold(&mut root, KuboCommand::subcommand);
        command.options = options
            .map(|param| KuboOption {
                names: vec![param.name],
            })
            .collect();
    }
    Json(root)
}

/// Advice for a path below `/api/v0` that has no route.
pub(in crate::http) fn instead(path: &str) -> Option<String> {
    let command = path.strip_prefix(PREFIX)?.trim_end_matches('/');
    let covers = |outer: &str, inner: &str| {
        inner
            .strip_prefix(outer)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };

    if let Some((_, advice)) = REPLACEMENTS
        .iter()
        .find(|(known, _)| covers(known, command))
    {
        return Some((*advice).to_owned());
    }

    let below: Vec<&str> = served()
        .map(|(path, _)| path)
        .filter(|path| covers(command, path))
        .collect();
    Some(if below.is_empty() {
        format!("{PREFIX}commands lists the routes")
    } else {
        format!("use {}", below.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_only_routes_that_exist() {
        let words = REPLACEMENTS
            .iter()
            .flat_map(|(_, advice)| advice.split([' ', ',']));
        for word in words.filter(|word| word.contains('/')) {
            assert!(
                table()
                    .iter()
                    .any(|route| route.path.trim_start_matches(PREFIX) == word),
                "{word}"
            );
        }

        assert_eq!(
            instead("/api/v0/dht/findprovs").unwrap(),
            "use routing/findprovs"
        );
        assert!(instead("/api/v0/files").unwrap().contains("files/cp"));
        assert_eq!(instead("/api/v2/files"), None);
    }
}
