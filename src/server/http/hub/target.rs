//! Sans-IO: what a path below `/hf` asks for.

use percent_encoding::percent_decode_str;

use ipfs_kit_datasets::Collection;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The commit and the names of all files.
    Revision,
    Tree,
    PathsInfo,
    /// The bytes of a file.
    Resolve,
    /// The aliases.
    Refs,
    /// The versions up to the revision.
    Commits,
    /// Whether the caller may read the name.
    AuthCheck,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub collection: Collection,
    pub name: String,
    pub action: Action,
    pub revision: String,
    /// The names below the version's root.
    pub path: Vec<String>,
}

impl Target {
    /// Parses `api/KINDS/NAME[/ACTION/REVISION[/PATH]]` or `[datasets/]NAME/resolve/REVISION/PATH`.
    pub(super) fn parse(path: &str) -> Option<Target> {
        let decoded = path.split('/').filter(|part| !part.is_empty()).map(|part| {
            let part = percent_decode_str(part).decode_utf8().ok()?;
            Some(part.into_owned())
        });
        let decoded: Vec<String> = decoded.collect::<Option<_>>()?;
        let parts = Vec::from_iter(decoded.iter().map(String::as_str));

        let (collection, is_api, rest) = match &parts[..] {
            ["api", "models", rest @ ..] => (Collection::Model, true, rest),
            ["api", "datasets", rest @ ..] => (Collection::Dataset, true, rest),
            ["datasets", rest @ ..] => (Collection::Dataset, false, rest),
            rest => (Collection::Model, false, rest),
        };
        let action_at = |position: usize| match (is_api, *rest.get(position)?) {
            (true, "refs") if position + 1 == rest.len() => Some((position, Action::Refs)),
            (true, "auth-check") if position + 1 == rest.len() => {
                Some((position, Action::AuthCheck))
            }
            _ if position + 1 == rest.len() => None,
            (true, "commits") => Some((position, Action::Commits)),
            (true, "revision") => Some((position, Action::Revision)),
            (true, "tree") => Some((position, Action::Tree)),
            (true, "paths-info") => Some((position, Action::PathsInfo)),
            (false, "resolve") => Some((position, Action::Resolve)),
            _ => None,
        };

        // The libraries allow names of one or two parts.
        let (name, action, revision, path) = match action_at(1).or_else(|| action_at(2)) {
            Some((at, action)) if at + 1 == rest.len() => (&rest[..at], action, "main", &[][..]),
            Some((at, action)) => (&rest[..at], action, rest[at + 1], &rest[at + 2..]),
            None if is_api && (1..=2).contains(&rest.len()) => {
                (rest, Action::Revision, "main", &[][..])
            }
            None => return None,
        };
        Some(Target {
            collection,
            name: name.join("/"),
            action,
            revision: revision.into(),
            path: names_of(&path.join("/")),
        })
    }
}

pub(super) fn names_of(path: &str) -> Vec<String> {
    let names = path.split('/').filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &str) -> Option<String> {
        let Target {
            collection,
            name,
            action,
            revision,
            path,
        } = Target::parse(path)?;
        Some(format!(
            "{collection} {name} {action:?} {revision} {}",
            path.join("|")
        ))
    }

    #[test]
    fn names_have_one_or_two_parts() {
        for (path, expected) in [
            ("/api/models/net", "model net Revision main "),
            ("/api/models/acme/net/refs", "model acme/net Refs main "),
            ("/api/models/net/commits/3", "model net Commits 3 "),
            ("/api/models/acme/tree", "model acme/tree Revision main "),
            (
                "/api/datasets/acme/pets/revision/3",
                "dataset acme/pets Revision 3 ",
            ),
            (
                "/api/models/net/tree/best/a%2Fb%20c",
                "model net Tree best a|b c",
            ),
            (
                "/datasets/pets/resolve/main/a/resolve/b",
                "dataset pets Resolve main a|resolve|b",
            ),
            (
                "/acme/net/resolve/main/config.json",
                "model acme/net Resolve main config.json",
            ),
        ] {
            assert_eq!(read(path).unwrap(), expected);
        }

        for path in [
            "/",
            "/net",
            "/api/whoami-v2",
            "/api/models/a/b/auth-check/write",
            "/a/resolve/%ff/b",
        ] {
            assert_eq!(read(path), None, "{path}");
        }
    }
}
