//! Checks the code against `docs/architecture.md`: imports follow the layers, each large dependency
//! has one importing module, sans-IO files do no I/O, files have a module comment and a length
//! limit.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

const MAX_LINES: usize = 800;

/// Names that a file with `//! Sans-IO:` must not use, and the alternative.
const IMPURE: &[(&str, &str)] = &[
    (
        ".await",
        "return the effect as a value and let the service wait",
    ),
    (
        "async fn",
        "return the effect as a value and let the service wait",
    ),
    ("Instant::now", "take the time as an argument"),
    ("SystemTime", "take the time as an argument"),
    ("time::now(", "take the time as an argument"),
    ("time::unix_ms(", "take the time as an argument"),
    ("time::since_boot(", "take the time as an argument"),
    ("base::random", "take random values as an argument"),
    ("rand::", "take random values as an argument"),
    ("std::fs", "return the bytes and let the caller write them"),
    (
        "tokio::fs",
        "return the bytes and let the caller write them",
    ),
    ("tokio::net", "return what is to be sent as a value"),
    ("std::net::Tcp", "return what is to be sent as a value"),
    ("thread::", "leave threads to the service"),
];

/// One file under `src/`.
struct Source {
    /// Path from the repository's root, with forward slashes.
    path: String,
    /// The full text.
    text: String,
    /// The text without comments, line by line.
    code: String,
    /// The part of `code` before its test module.
    product: String,
}

#[test]
fn messages_name_commands_as_the_help_shows_them() {
    let root = ipfs_kit::cli::commands();
    let mut breaches = Vec::new();

    for source in sources() {
        for advice in source.product.split("`ipfs-kit ").skip(1) {
            let quoted = advice.split('`').next().unwrap();
            let mut command = &root;
            for word in quoted.split_whitespace().filter(|word| *word != "\\") {
                let Some(below) = command.find_subcommand(word) else {
                    break;
                };
                if below.get_name() != word || below.is_hide_set() {
                    breaches.push(format!("{}: {quoted}", source.path));
                }
                command = below;
            }
        }
    }
    assert_eq!(breaches, [""; 0]);
}

#[test]
fn imports_follow_the_layers() {
    let layers = layers();
    let other_crate = regex::Regex::new(r"\bipfs_kit_(\w+)::").unwrap();
    let mut violations = Vec::new();

    for file in sources() {
        let folders: Vec<&str> = file.path.split('/').skip(1).collect();
        let [own, below, ..] = folders[..] else {
            continue;
        };
        if !layers.contains_key(own) {
            violations.push(format!(
                "{}: `{own}` has no row in docs/architecture.md; add one in its layer",
                file.path
            ));
            continue;
        }

        let crates = other_crate.captures_iter(&file.product);
        let mut imports = Vec::from_iter(crates.map(|name| (own.to_owned(), name[1].to_owned())));
        let is_crate = root().join("src").join(own).join("Cargo.toml").exists();
        imports.extend(crate_paths(&file.code).into_iter().map(|(_, name)| {
            if is_crate {
                (format!("{own}/{below}"), format!("{own}/{name}"))
            } else {
                (own.to_owned(), name)
            }
        }));

        for (from, to) in imports {
            if let (Some(from_layer), Some(to_layer)) = (layers.get(&from), layers.get(&to))
                && from != to
                && to_layer >= from_layer
                && !file.path.ends_with("/test_member.rs")
            {
                violations.push(format!(
                    "{}: imports `{to}`, which is not below `{from}`; pass it in as a trait or a \
                     value, or move what is needed to a lower layer",
                    file.path
                ));
            }
        }
    }

    assert_no_violations(violations);
}

#[test]
fn every_layer_names_a_folder() {
    for folder in layers().keys() {
        assert!(root().join("src").join(folder).is_dir(), "{folder}");
    }
}

#[test]
fn large_dependencies_are_imported_by_one_module() {
    let mut violations = Vec::new();
    let restricted_dependencies = restricted_dependencies();
    assert!(
        restricted_dependencies.len() >= 5,
        "the table of dependencies in docs/architecture.md lost rows"
    );

    for file in sources() {
        for dependency in &restricted_dependencies {
            if dependency
                .only_in
                .split(", ")
                .any(|folder| file.path.starts_with(folder.trim_matches('`')))
            {
                continue;
            }
            if !file.code.contains(&dependency.name) {
                continue;
            }

            for (number, line) in file.code.lines().enumerate() {
                if uses_path(line, &dependency.name) {
                    violations.push(format!(
                        "{}:{}: names {}, which only {} may: {}",
                        file.path,
                        number + 1,
                        dependency.name,
                        dependency.only_in,
                        dependency.because
                    ));
                }
            }
        }
    }

    assert_no_violations(violations);
}

#[test]
fn sans_io_files_do_no_io() {
    let mut violations = Vec::new();
    let mut cores = 0;
    for file in sources() {
        if !file.text.starts_with("//! Sans-IO:") {
            continue;
        }

        cores += 1;
        for (number, line) in file.product.lines().enumerate() {
            for (token, instead) in IMPURE {
                if line.contains(token) {
                    violations.push(format!(
                        "{}:{}: a sans-IO file names `{token}`: {instead}, or drop \"Sans-IO:\" \
                         from its first line",
                        file.path,
                        number + 1
                    ));
                }
            }
        }
    }

    assert!(cores > 0, "no file under src opens with `//! Sans-IO:`");
    assert_no_violations(violations);
}

#[test]
fn files_have_a_module_comment_and_a_length_limit() {
    let mut violations = Vec::new();
    for file in sources() {
        if !file.text.starts_with("//! ") {
            violations.push(format!(
                "{}: does not open with a `//!` sentence that says what it is",
                file.path
            ));
        }

        let lines = file.text.lines().count();
        if lines > MAX_LINES {
            violations.push(format!(
                "{}: has {lines} lines; split it by meaning (limit {MAX_LINES})",
                file.path
            ));
        }
    }

    assert_no_violations(violations);
}

#[test]
fn only_the_command_line_prints() {
    let mut violations = Vec::new();
    for file in sources() {
        if file.path.starts_with("src/cli/") || file.path == "src/main.rs" {
            continue;
        }

        for (number, line) in file.product.lines().enumerate() {
            for token in ["println!", "eprintln!", "print!(", "dbg!("] {
                if line.contains(token) {
                    violations.push(format!(
                        "{}:{}: prints with {token}; use tracing, or return the text to cli",
                        file.path,
                        number + 1
                    ));
                    break;
                }
            }
        }
    }

    assert_no_violations(violations);
}

/// The macros of `tracing` would put the name of an internal crate into the target.
#[test]
fn all_crates_log_below_one_target() {
    let names = "error|warn|info|debug|trace|event";
    let direct = regex::Regex::new(&format!(r"\btracing::(\{{[^}}]*\b)?({names})\b")).unwrap();

    let violations = sources()
        .into_iter()
        .filter(|file| file.path != "src/base/log.rs" && direct.is_match(&file.product))
        .map(|file| format!("{}: use the macros of base::log, not tracing's", file.path));
    assert_no_violations(violations.collect());
}

#[test]
fn test_support_has_every_dependency() {
    let manifest = |path: &str| -> toml::Table {
        let text = fs::read_to_string(root().join(path)).unwrap();
        text.parse().unwrap()
    };
    let workspace = &manifest("Cargo.toml")["workspace"];
    let support = manifest("tests/support/Cargo.toml");
    let on_linux = &support["target"][r#"cfg(target_os = "linux")"#]["dependencies"];
    let not_built_by_default = ["parquet", "sysinfo"];

    let mut violations = Vec::new();
    for (name, source) in workspace["dependencies"].as_table().unwrap() {
        let is_listed = support["dependencies"].get(name).is_some() || on_linux.get(name).is_some();
        let is_ours = source.get("path").is_some();
        if !is_listed && !is_ours && !not_built_by_default.contains(&name.as_str()) {
            violations.push(format!(
                "add {name} to tests/support/Cargo.toml, which says why"
            ));
        }
    }
    assert_no_violations(violations);
}

/// Each crate replays the corpora of its own targets, so none of them would notice a spare one.
#[test]
fn every_corpus_has_a_fuzz_target() {
    let crate_roots = sources()
        .into_iter()
        .filter(|file| file.path.ends_with("/lib.rs"));
    let code: String = crate_roots.map(|file| file.code).collect();

    for corpus in fs::read_dir(root().join("fuzz/corpus")).unwrap() {
        let name = corpus.unwrap().file_name();
        assert!(
            code.contains(&format!("({name:?}, ")),
            "no FUZZ_TARGETS has {name:?}"
        );
    }
}

/// Such a read compiles for macOS, and finds nothing there.
#[test]
fn only_the_platform_module_reads_proc() {
    // Programs of tasks are refused on macOS.
    let exempt = ["src/base/platform/linux/", "src/worker/process/"];

    let mut violations = Vec::new();
    for file in sources()
        .iter()
        .filter(|file| !exempt.iter().any(|folder| file.path.starts_with(folder)))
    {
        for (number, line) in file.product.lines().enumerate() {
            if ["\"/proc/", "(\"/proc\")", "\"/sys/"]
                .iter()
                .any(|path| line.contains(path))
            {
                violations.push(format!(
                    "{}:{}: reads a file that only Linux has; use base::platform",
                    file.path,
                    number + 1
                ));
            }
        }
    }
    assert_no_violations(violations);
}

/// A `parse()` whose type is inferred escapes this check; `limits` finds those that a route
/// reaches.
#[test]
fn ids_are_decoded_within_a_limit() {
    let id = r"([[:word:]]+::)*(Cid|PeerId|Multiaddr)";
    let unlimited = [
        format!(r"parse::<{id}>"),
        format!(r"{id}::from_str"),
        format!(r": ([[:word:]]+<)?{id}>? =.*(\.parse\(\)|str::parse)"),
        r"multibase::decode|Base(10|36|58)[[:word:]]*\.decode\(".to_owned(),
    ];
    let unlimited = regex::Regex::new(&unlimited.join("|")).unwrap();
    let exempt = ["src/base/id_text.rs", "tests.rs", "vectors.rs", "fuzz.rs"];

    let mut violations = Vec::new();
    for file in sources()
        .iter()
        .filter(|file| !exempt.iter().any(|end| file.path.ends_with(end)))
    {
        for (number, _) in file
            .product
            .lines()
            .enumerate()
            .filter(|(_, line)| unlimited.is_match(line))
        {
            violations.push(format!(
                "{}:{}: decodes text of any length; use base::id_text",
                file.path,
                number + 1
            ));
        }
    }
    assert_no_violations(violations);
}

#[test]
fn the_import_parser_handles_all_forms() {
    let code = "use crate::net::Peers;\nuse crate::{base::{Cid, Block}, store, dag::pb};\nlet x \
        = crate::cluster::model::Token;\npub(crate) fn f() {}\n";
    let found: Vec<String> = crate_paths(code)
        .into_iter()
        .map(|(_, name)| name)
        .collect();
    assert_eq!(found, ["net", "base", "store", "dag", "cluster"]);

    assert!(uses_path("use sled::Db;", "sled"));
    assert!(uses_path("    clap::Parser", "clap"));
    assert!(!uses_path("mod sled;", "sled"));
    assert!(!uses_path("handled::x", "sled"));
    assert!(uses_path("use libp2p::Swarm;", "libp2p::Swarm"));
    assert!(!uses_path("use libp2p::SwarmX;", "libp2p::Swarm"));

    assert_eq!(
        strip_comments("a // b\n\"http://x\" c\n"),
        "a \n\"http://x\" c\n"
    );
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn assert_no_violations(violations: Vec<String>) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

/// The table between two marker comments of docs/architecture.md, as rows of cells.
fn table(marker: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(root().join("docs/architecture.md"))
        .expect("docs/architecture.md is readable");
    let start = text
        .find(&format!("<!-- {marker}:"))
        .expect("docs/architecture.md holds the marker comment");
    let end = text
        .find(&format!("<!-- end of {marker}"))
        .expect("docs/architecture.md holds the end marker");

    text[start..end]
        .lines()
        .filter(|line| line.starts_with('|'))
        .skip(2)
        .map(|line| {
            line.trim_matches('|')
                .split('|')
                .map(|cell| cell.trim().trim_matches('`').to_owned())
                .collect()
        })
        .collect()
}

fn layers() -> BTreeMap<String, u32> {
    table("layers")
        .into_iter()
        .map(|row| (row[1].clone(), row[0].parse().expect("a layer is a number")))
        .collect()
}

/// A row of the table of dependencies that only some modules may import.
struct RestrictedDependency {
    name: String,
    only_in: String,
    because: String,
}

fn restricted_dependencies() -> Vec<RestrictedDependency> {
    table("dependencies")
        .into_iter()
        .map(|row| RestrictedDependency {
            name: row[0].clone(),
            only_in: row[1].clone(),
            because: row[2].clone(),
        })
        .collect()
}

fn sources() -> Vec<Source> {
    let mut out = Vec::new();
    walk(&root().join("src"), &mut out);
    out.retain(|file| file.path != "src/build.rs");
    assert!(!out.is_empty(), "no sources found under src");
    out
}

fn walk(dir: &Path, out: &mut Vec<Source>) {
    let mut entries: Vec<PathBuf> = fs::read_dir(dir)
        .expect("a folder under src is readable")
        .map(|e| e.expect("an entry").path())
        .collect();
    entries.sort();

    for path in entries {
        // A link leads to generated code in `proto`.
        if path.is_symlink() {
            continue;
        }

        if path.is_dir() {
            walk(&path, out);
        } else if path.extension().is_some_and(|e| e == "rs") {
            let text = fs::read_to_string(&path).expect("a source file is UTF-8");
            let relative = path
                .strip_prefix(root())
                .expect("below the root")
                .to_string_lossy()
                .replace('\\', "/");
            let parts: Vec<&str> = relative.split('/').collect();

            let code = strip_comments(&text);
            let is_test =
                parts.last().is_some_and(|name| *name == "tests.rs") || parts.contains(&"tests");
            let product = if is_test {
                String::new()
            } else {
                before_tests(&code)
            };

            out.push(Source {
                path: relative,
                text,
                code,
                product,
            });
        }
    }
}

/// The code up to the file's own test module.
fn before_tests(code: &str) -> String {
    match code.find("#[cfg(test)]\nmod tests {") {
        Some(at) => code[..at].to_owned(),
        None => code.to_owned(),
    }
}

/// Drops line comments, leaving the number of lines as it is. A `//` inside a string stays.
fn strip_comments(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for line in text.lines() {
        let mut quoted = false;
        let mut cut = line.len();
        let bytes = line.as_bytes();
        let mut at = 0;
        while at < bytes.len() {
            match bytes[at] {
                b'\\' if quoted => at += 1,
                b'"' => quoted = !quoted,
                b'/' if !quoted && bytes.get(at + 1) == Some(&b'/') => {
                    cut = at;
                    break;
                }
                _ => {}
            }
            at += 1;
        }

        out.push_str(&line[..cut]);
        out.push('\n');
    }
    out
}

/// Every first segment after `crate::`, with its line number, including those of grouped imports.
fn crate_paths(code: &str) -> Vec<(usize, String)> {
    let mut out = Vec::new();
    for (at, _) in code.match_indices("crate::") {
        let before = code[..at].chars().next_back();
        if before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == '$') {
            continue;
        }

        let line = code[..at].matches('\n').count() + 1;
        let rest = &code[at + "crate::".len()..];
        if let Some(group) = rest.strip_prefix('{') {
            let mut depth = 1;
            let mut item = String::new();
            for c in group.chars() {
                match c {
                    '{' => depth += 1,
                    '}' => depth -= 1,
                    _ => {}
                }
                if depth == 0 || (depth == 1 && c == ',') {
                    let name = first_segment(item.trim());
                    if !name.is_empty() {
                        out.push((line, name));
                    }
                    item.clear();
                    if depth == 0 {
                        break;
                    }
                } else {
                    item.push(c);
                }
            }
        } else {
            out.push((line, first_segment(rest)));
        }
    }
    out
}

fn first_segment(path: &str) -> String {
    path.chars()
        .take_while(|c| c.is_alphanumeric() || *c == '_')
        .collect()
}

/// Whether a line of code uses `name` as a path: a whole word that is followed by `::`, `;`, ` as `
/// or, for a path with two segments, by anything that is not part of a word.
fn uses_path(line: &str, name: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    let trimmed = line.trim_start();
    if trimmed.starts_with(&format!("mod {name};"))
        || trimmed.starts_with(&format!("pub mod {name};"))
    {
        return false;
    }

    line.match_indices(name).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = &line[at + name.len()..];
        if before
            .is_some_and(|c| word(c) || c == '"' || c == ':' && !line[..at].ends_with("use ::"))
        {
            return false;
        }

        let next = after.chars().next();
        if next.is_some_and(word) {
            return false;
        }

        let type_name = name
            .rsplit("::")
            .next()
            .is_some_and(|n| n.starts_with(char::is_uppercase));
        type_name
            || after.starts_with("::")
            || (trimmed.starts_with("use ")
                && (after.starts_with(';') || after.starts_with(" as ")))
    })
}
