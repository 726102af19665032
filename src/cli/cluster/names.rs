//! Members' names in the text that commands print.

use std::collections::HashMap;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::member_names::NamesReply;

use crate::cli::output::printable::printable;

/// Names by peer ID.
pub(crate) struct Names(HashMap<String, String>);

impl Names {
    /// Reads the names from the daemon. The result is empty if that fails.
    pub(crate) async fn read(client: &Client) -> Names {
        let reply: NamesReply = client
            .call(routes::CLUSTER_NAMES, &[])
            .await
            .unwrap_or_default();
        Names(
            reply
                .members
                .into_iter()
                .map(|member| (member.peer, printable(&member.name)))
                .collect(),
        )
    }

    /// The peer ID and name of each known member that `text` mentions.
    fn mentioned_in<'a>(&'a self, text: &'a str) -> impl Iterator<Item = (&'a String, &'a String)> {
        text.split(|c: char| !c.is_ascii_alphanumeric())
            .filter_map(|word| self.0.get_key_value(word))
    }

    /// Ends each line with the name of the first member in it, so that its other fields keep their
    /// positions.
    pub(crate) fn annotate(&self, text: &str) -> String {
        let line = |line| {
            self.mentioned_in(line)
                .next()
                .map_or_else(|| line.to_owned(), |(_, name)| format!("{line} ({name})"))
        };
        text.lines().map(line).collect::<Vec<_>>().join("\n")
    }

    /// Replaces peer IDs with names. Only unique names are used, so that commands suggested in the
    /// text still work.
    pub(crate) fn substitute(&self, text: &str) -> String {
        let unique = self
            .mentioned_in(text)
            .filter(|(_, name)| self.0.values().filter(|other| other == name).count() == 1);
        unique.fold(text.to_owned(), |text, (peer, name)| {
            replace_outside_paths(&text, peer, name)
        })
    }
}

/// Replaces `peer` with `name`, except after a slash: a name would not work in a multiaddr or an
/// object key.
fn replace_outside_paths(text: &str, peer: &str, name: &str) -> String {
    let in_path = format!("/{peer}");
    text.split(&in_path)
        .map(|part| part.replace(peer, name))
        .collect::<Vec<_>>()
        .join(&in_path)
}
