//! Finds the settings and lock files by which uv chooses packages. uv interprets them; this module
//! only tells which apply, and whether they have changed.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use toml::{Table, Value};

/// Variables that name further files, which may change at any time.
const FILE_VARIABLES: [&str; 7] = [
    "UV_BUILD_CONSTRAINT",
    "UV_CONSTRAINT",
    "UV_EXCLUDE",
    "UV_FIND_LINKS",
    "UV_OVERRIDE",
    "UV_PROJECT",
    "UV_WORKING_DIR",
];
/// Variables with indexes, which may be local folders.
const INDEX_VARIABLES: [&str; 4] = [
    "UV_DEFAULT_INDEX",
    "UV_EXTRA_INDEX_URL",
    "UV_INDEX",
    "UV_INDEX_URL",
];

/// The table `tool.uv` of a script's metadata or of a `pyproject.toml`.
pub(super) fn tool_table(document: &Table) -> Option<Value> {
    document.get("tool")?.get("uv").cloned()
}

/// The settings in a `pyproject.toml` or a `uv.toml`. A malformed file counts as its text, so that
/// uv runs and reports it.
fn read(file: &Path) -> Option<Value> {
    let text = String::from_utf8_lossy(&fs::read(file).ok()?).into_owned();
    match text.parse::<Table>() {
        Ok(document) if file.ends_with("pyproject.toml") => tool_table(&document),
        Ok(document) => Some(document.into()),
        Err(_) => Some(text.into()),
    }
}

/// The places for settings in `folder` and above, the nearest first.
fn files_above(folder: &Path) -> impl Iterator<Item = PathBuf> {
    folder
        .ancestors()
        .flat_map(|folder| ["uv.toml", "pyproject.toml"].map(|name| folder.join(name)))
}

/// The nearest file with settings in `folder` or above.
pub(super) fn nearest(folder: &Path) -> Option<PathBuf> {
    files_above(folder).find(|file| read(file).is_some())
}

/// Whether a project in `folder` or above restricts or replaces its dependencies.
pub(super) fn has_constraints(folder: &Path) -> bool {
    let keys = [
        "constraint-dependencies",
        "exclude-dependencies",
        "override-dependencies",
    ];
    files_above(folder)
        .filter_map(|file| read(&file))
        .any(|settings| keys.iter().any(|key| settings.get(key).is_some()))
}

/// The lock file of the project in `folder`, or of its workspace.
pub(super) fn project_lock(folder: &Path) -> Option<PathBuf> {
    let is_workspace = |root: &Path| {
        read(&root.join("pyproject.toml")).is_some_and(|tool| tool.get("workspace").is_some())
    };
    folder
        .ancestors()
        .filter(|root| *root == folder || is_workspace(root))
        .map(|root| root.join("uv.lock"))
        .find(|lock| lock.exists())
}

/// A text that changes with any variable or file of settings that uv may read for `folder`. Returns
/// `None` if the same settings may give other packages next time.
pub(super) fn fingerprint(folder: &Path) -> Option<String> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let has_local_index = INDEX_VARIABLES
        .into_iter()
        .filter_map(variable)
        .any(|indexes| !indexes.to_string_lossy().split_whitespace().all(is_remote));
    if has_local_index
        || FILE_VARIABLES
            .into_iter()
            .any(|name| variable(name).is_some())
    {
        return None;
    }

    let mut variables = Vec::from_iter(env::vars_os());
    variables.retain(|(name, _)| {
        name.as_encoded_bytes().starts_with(b"UV_") && name != "UV_RUN_RECURSION_DEPTH"
    });
    variables.sort();

    let system = variable("XDG_CONFIG_DIRS").unwrap_or_else(|| "/etc/xdg".into());
    let shared_files = env::split_paths(&system)
        .chain(["/etc".into()])
        .chain(variable("XDG_CONFIG_HOME").map(PathBuf::from))
        .chain(env::home_dir().map(|home| home.join(".config")))
        .map(|folder| folder.join("uv/uv.toml"))
        .chain(variable("UV_CONFIG_FILE").map(PathBuf::from));

    let mut fingerprint = format!("{variables:?}");
    for file in files_above(folder).chain(shared_files) {
        match read(&file) {
            Some(settings) if is_volatile("", &settings) => return None,
            Some(settings) => fingerprint += &format!("{file:?} {settings:?}"),
            None => {}
        }
    }
    Some(fingerprint)
}

/// Whether the setting `key`, or one inside it, names local files or asks for upgrades.
pub(super) fn is_volatile(key: &str, value: &Value) -> bool {
    match (key, value) {
        ("path" | "workspace" | "upgrade" | "upgrade-package", _) => true,
        (_, Value::Table(table)) => table.iter().any(|(key, value)| is_volatile(key, value)),
        (_, Value::Array(values)) => values.iter().any(|value| is_volatile(key, value)),
        ("url" | "index-url" | "extra-index-url" | "find-links", Value::String(url)) => {
            !is_remote(url)
        }
        (_, value) => value.as_str().is_some_and(|text| text.contains("file:")),
    }
}

fn is_remote(index: &str) -> bool {
    index.contains("http://") || index.contains("https://")
}

/// The remote indexes in `settings`, as `URL` or `NAME=URL`.
pub(super) fn indexes(settings: &Value) -> Vec<String> {
    let list = |key| {
        settings
            .get(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let describe = |index: &Value| {
        let url = index.get("url").unwrap_or(index).as_str()?;
        Some(match index.get("name").and_then(Value::as_str) {
            Some(name) => format!("{name}={url}"),
            None => url.to_owned(),
        })
    };

    list("index")
        .chain(list("extra-index-url"))
        .chain(settings.get("index-url"))
        .filter_map(describe)
        .filter(|index| is_remote(index))
        .collect()
}
