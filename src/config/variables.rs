//! Finds the `IPFS_KIT_*` variables that nothing reads, which are usually mistyped settings.

use super::{
    ConfigError,
    keys::{KEYS, MIN_SIMILARITY},
};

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
        return with_mistyped_prefix(name).is_some() && get(name).is_some();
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
    let advice = match nearest(name) {
        Some(nearest) => format!("did you mean {PREFIX}{nearest}?"),
        None => "`ipfs-kit config show --verbose` lists the variables".to_owned(),
    };
    format!(
        "unknown variable {} is ignored; {advice}",
        name.escape_default()
    )
}

/// Fails if one of this process's variables is a near miss of a known one.
pub fn check() -> Result<(), ConfigError> {
    let near_miss = |name: String| {
        Some(format!(
            "there is no variable {}; did you mean {PREFIX}{}? Correct or unset it",
            name.escape_default(),
            nearest(&name)?
        ))
    };
    match unknown().into_iter().find_map(near_miss) {
        Some(reason) => Err(ConfigError::Setting { reason }),
        None => Ok(()),
    }
}

/// The setting's variable, without the prefix, from which `name` differs by case, underscores and
/// at most one other character.
fn with_mistyped_prefix(name: &str) -> Option<&'static str> {
    let letters = |name: &str| {
        String::from_iter(name.chars().filter(char::is_ascii_alphanumeric)).to_ascii_uppercase()
    };
    let typed = letters(name);

    // Every command checks every variable, so most are ruled out first.
    if !typed.contains("IPFS") && !typed.contains("KIT") {
        return None;
    }
    KEYS.iter()
        .find(|key| strsim::damerau_levenshtein(&letters(key.variable), &typed) <= 1)
        .map(|key| key.variable.trim_start_matches(PREFIX))
}

/// The known variable, without the prefix, that the unknown `name` is probably meant to be.
fn nearest(name: &str) -> Option<&'static str> {
    let Some(typed) = name.strip_prefix(PREFIX).map(str::to_uppercase) else {
        return with_mistyped_prefix(name);
    };
    let similarity = |known: &str| strsim::normalized_damerau_levenshtein(known, &typed);
    let options = OPTIONS.iter().map(|name| (similarity(name), *name));

    // Users derive a variable from the name of its setting, but a few are shorter than that.
    let settings = KEYS.iter().map(|key| {
        let name = key.variable.trim_start_matches(PREFIX);
        let derived = key.name.replace('.', "_").to_uppercase();
        let without_group = key.name.rsplit('.').next().unwrap_or_default();
        if without_group.eq_ignore_ascii_case(&typed) {
            return (1.0, name);
        }
        (similarity(name).max(similarity(&derived)), name)
    });

    let (best, name) = options.chain(settings).max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best > MIN_SIMILARITY).then_some(name)
}
