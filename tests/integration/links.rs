//! Links between the pages of the manual lead to a file, and to a heading in it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;

fn pages(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let files = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "md"))
}

fn has_heading(page: &Path, anchor: &str) -> bool {
    fs::read_to_string(page)
        .unwrap()
        .lines()
        .filter(|line| line.starts_with('#'))
        .any(|line| {
            let words = line
                .trim_start_matches(['#', ' '])
                .to_lowercase()
                .replace(' ', "-");
            words
                .chars()
                .filter(|c| c.is_alphanumeric() || "-_".contains(*c))
                .eq(anchor.chars())
        })
}

#[test]
fn every_link_has_a_target() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let link = Regex::new(r"\]\(([^):#]*)#?([^):]*)\)").unwrap();

    let mut seen = 0;
    let mut broken = Vec::new();
    for folder in [
        "",
        "docs",
        "docs/adr",
        "docs/guides",
        "docs/internals",
        "docs/reference",
    ] {
        for page in pages(&root.join(folder)) {
            for found in link.captures_iter(&fs::read_to_string(&page).unwrap()) {
                let (_, [file, anchor]) = found.extract();
                let target = if file.is_empty() {
                    page.clone()
                } else {
                    root.join(folder).join(file)
                };
                if !target.exists() || !anchor.is_empty() && !has_heading(&target, anchor) {
                    broken.push(format!("{}: {file}#{anchor}", page.display()));
                }
                seen += 1;
            }
        }
    }

    assert!(
        seen > 100 && broken.is_empty(),
        "of {seen}:\n{}",
        broken.join("\n")
    );
}
