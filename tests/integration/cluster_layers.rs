//! Checks `src/cluster` against the table in `docs/internals/cluster.md`: a folder imports only
//! from lower layers, so no cycle crosses folders.

use std::{collections::BTreeMap, fs, path::Path};

/// The layer of a folder that the table does not list.
const FEATURES: u32 = 5;

fn layers(root: &Path) -> BTreeMap<String, u32> {
    let page = fs::read_to_string(root.join("docs/internals/cluster.md")).unwrap();
    let row = |line: &str| {
        let mut cells = line.split('|').skip(1).map(str::trim);
        let layer = cells.next()?.parse().ok()?;
        Some((cells.next()?.trim_matches('`').to_owned(), layer))
    };
    page.lines().filter_map(row).collect()
}

/// Every path in the code, with the braces of `use` expanded.
fn paths(code: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut prefixes = Vec::<String>::new();
    let mut word = String::new();
    for c in code.replace(" as ", "::").chars() {
        if c.is_alphanumeric() || c == '_' || c == ':' {
            word.push(c);
        } else if c == '{' && word.ends_with("::") {
            prefixes.push(std::mem::take(&mut word));
        } else {
            if !word.is_empty() {
                found.push(prefixes.concat() + &std::mem::take(&mut word));
            }
            if c == '}' {
                prefixes.pop();
            }
        }
    }
    found
}

/// The child of the crate that a path names, from a module `depth` levels below its root.
fn target(path: &str, depth: usize) -> Option<&str> {
    path.strip_prefix("crate::")
        .or(path.strip_prefix(&"super::".repeat(depth)))?
        .split("::")
        .next()
}

/// The files below `dir` without tests, each with a child of the crate that it names.
fn imports(dir: &Path, depth: usize, found: &mut Vec<(String, String)>) {
    for file in fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if file.file_stem().unwrap() == "tests" {
            continue;
        }
        if file.is_dir() {
            imports(&file, depth + 1, found);
            continue;
        }

        let text = fs::read_to_string(&file).unwrap();
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let code = lines
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect::<Vec<_>>()
            .join("\n");

        for path in paths(&code) {
            let name = target(&path, depth + usize::from(!file.ends_with("mod.rs")));
            found.extend(name.map(|name| (file.display().to_string(), name.to_owned())));
        }
    }
}

#[test]
fn folders_of_the_cluster_import_only_from_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let layers = layers(root);
    let dir = root.join("src/cluster");
    let mut wrong = Vec::new();
    assert!(
        layers.keys().all(|folder| dir.join(folder).is_dir()),
        "{layers:?}"
    );

    // A name that is not a folder is re-exported by `lib.rs`, for other crates only.
    let layer = |name: &str| match layers.get(name) {
        Some(layer) => *layer,
        None if dir.join(name).is_dir() => FEATURES,
        None => u32::MAX,
    };

    for name in fs::read_dir(&dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
    {
        let is_of_package = name == "Cargo.toml" || name.starts_with("LICENSE");
        if is_of_package || ["lib.rs", "fuzz.rs"].contains(&name.as_str()) {
            continue;
        }
        assert!(
            dir.join(&name).is_dir(),
            "src/cluster/{name} belongs into the folder of its feature"
        );

        let mut found = Vec::new();
        imports(&dir.join(&name), 1, &mut found);
        wrong.extend(
            found
                .into_iter()
                .filter(|(_, used)| *used != name && layer(used) >= layer(&name)),
        );
    }

    assert!(
        wrong.is_empty(),
        "these files import from their own layer or above: {wrong:#?}"
    );
}

#[test]
fn nested_relative_and_inline_paths_are_found() {
    let found = paths(
        "use crate::{pins::{B}, C as X}; use base::A; use super::D; fn f() { \
         super::super::tasks::e() }",
    );
    assert_eq!(
        found
            .iter()
            .filter_map(|path| target(path, 2))
            .collect::<Vec<_>>(),
        ["pins", "C", "tasks"]
    );
}
