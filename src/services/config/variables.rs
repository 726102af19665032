//! Finds the `IPFS_KIT_*` variables that nothing reads, which are usually mistyped settings.

use super::keys::{KEYS, MIN_SIMILARITY};

const PREFIX: &str = "IPFS_KIT_";
/// The variables of the global options, without the prefix.
const OPTIONS: &[&str] = &[
    "PATH",
    "CONFIG",
    "FORMAT",
    "API_URL",
    "API_TOKEN",
    "API_TOKEN_FILE",
    "API_CA_FILE",
];
/// The variables that task handlers get, or that the SDKs, deployment files and tests read.
const OTHERS: &[&str] = &[
    "BIN",
    "FENCE",
    "HANDLER_ENV",
    "IMAGE",
    "KIND",
    "MP_DEBUG",
    "OLD_BIN",
    "RELEASED",
    "TASK",
    "TESTED",
    "TEST_CGROUP",
    "TEST_KILL_AT",
    "TEST_LANDLOCK",
    "TOOLS",
    "VECTORS",
    "WHEEL",
    "WORKER_IMAGE",
];

/// The value of a variable; an empty one counts as unset.
pub fn get(name: &str) -> Option<String> {
    std::env::var(name)
        .ok()
        .filter(|value| !value.trim().is_empty())
}

/// The names of this process's unknown variables.
pub fn unknown() -> Vec<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| is_unknown(name)).collect()
}

fn is_unknown(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(PREFIX) else {
        return false;
    };

    let is_known = OPTIONS.contains(&rest)
        || OTHERS.contains(&rest)
        || KEYS.iter().any(|key| key.variable == name);
    !is_known && get(name).is_some_and(|value| !is_service_link(name, &value))
}

/// Whether Kubernetes has set this variable for a Service whose name begins with `ipfs-kit`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    words
        .windows(2)
        .any(|words| matches!(words, ["SERVICE", "HOST" | "PORT"]))
        || words
            .windows(3)
            .any(|words| matches!(words, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
        || (name.ends_with("_PORT") && value.contains("://"))
}

/// A message about an unknown variable. It never has the value, which may be a secret.
pub fn describe_unknown(name: &str) -> String {
    let advice = match nearest(&name.trim_start_matches(PREFIX).to_uppercase()) {
        Some(nearest) => format!("did you mean {PREFIX}{nearest}?"),
        None => "`ipfs-kit config show --verbose` lists the variables".to_owned(),
    };
    format!(
        "unknown variable {} is ignored; {advice}",
        name.escape_debug()
    )
}

fn nearest(typed: &str) -> Option<&'static str> {
    let similarity = |known: &str| strsim::normalized_damerau_levenshtein(known, typed);
    let options = OPTIONS.iter().map(|name| (similarity(name), *name));

    // Users derive a variable from the name of its setting, but a few are shorter than that.
    let settings = KEYS.iter().map(|key| {
        let name = key.variable.trim_start_matches(PREFIX);
        let derived = key.name.replace('.', "_").to_uppercase();
        (similarity(name).max(similarity(&derived)), name)
    });

    let (best, name) = options.chain(settings).max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best > MIN_SIMILARITY).then_some(name)
}
