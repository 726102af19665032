//! Fuzz target: settings files.

use std::path::Path;

use super::{
    keys::KEYS,
    settings::{self, Settings},
    tree,
};

/// Values and errors have positions within the file, and a changed setting can be changed again.
/// The first line of the input is the setting to change and its new value.
pub fn settings(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (change, text) = text.split_once('\n').unwrap_or(("", &text));

    // YAML also ends lines at a single '\r'.
    let lines = 1 + text.matches(['\n', '\r']).count();
    match tree::parse(text) {
        Ok(root) => {
            for (_, position, node) in root.leaves() {
                assert!(
                    text.get(node.span.clone()).is_some(),
                    "{:?} in {text:?}",
                    node.span
                );
                assert!(
                    position.line >= 1 && position.column >= 1 && position.line <= lines,
                    "{position:?}"
                );
            }
        }
        Err(error) => assert!(
            error.position.line >= 1 && error.position.column >= 1 && !error.reason.is_empty()
        ),
    }

    for file in ["f.yaml", "f.json"] {
        let path = Path::new(file);
        if let Ok(settings) = Settings::read(path, text) {
            // Settings that are valid alone may conflict.
            let _ = settings.config("/r");
        }

        let (name, value) = change.split_once(' ').unwrap_or((change, "1"));
        let Some(key) = KEYS.iter().find(|key| key.name == name) else {
            continue;
        };
        if let Ok(edited) = settings::set(path, text, key, value) {
            settings::set(path, &edited, key, value)
                .expect("what was changed can be changed again");
        }
    }
}
