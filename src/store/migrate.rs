//! Migrations of the repo folder to newer layout versions.
//!
//! A step can be interrupted anywhere and is then run again from its start. Its results are durable
//! before the folder's version changes.

use std::path::Path;

use super::{
    Repo, StoreError,
    files::{Lock, read_small, write_atomic},
    repo::{LAYOUT, LAYOUT_WITH_STUBS, VERSION_FILE, layout},
};

/// A migration from one version to the next.
pub(super) struct Step {
    /// The version that the step starts from.
    pub from: u32,
    /// A description for users.
    pub about: &'static str,
    /// Runs the step. Blocking.
    pub run: fn(&Path) -> Result<(), StoreError>,
}

/// All steps, in order: `STEPS[n]` starts from version `n + 1`.
const STEPS: &[Step] = &[Step {
    from: 1,
    // Opening the repo creates the journal. The new version keeps out older programs, which would
    // ignore it.
    about: "pins and roots get a journal, repo.journal",
    run: |_| Ok(()),
}];

/// Result of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migration {
    /// The previous version.
    pub from: u32,
    /// The new version.
    pub to: u32,
    /// Descriptions of the completed steps.
    pub steps: Vec<&'static str>,
}

impl Repo {
    /// Changes the layout version, so that programs without support for archived blocks refuse the
    /// repo. Blocking.
    pub fn allow_stubs(&self) -> Result<(), StoreError> {
        write_atomic(&self.dir().join(VERSION_FILE), LAYOUT_WITH_STUBS.as_bytes())
            .map_err(StoreError::io("migrating the repo"))
    }

    /// Migrates the repo in `dir` to the layout version `to` (`None` = the newest). Blocking. Fails
    /// if a daemon uses the repo, or if its layout is newer than this program.
    pub fn migrate(dir: &Path, to: Option<u32>) -> Result<Migration, StoreError> {
        migrate(dir, STEPS, to)
    }
}

/// Migrates a locked repo to the newest layout.
pub(super) fn to_newest(dir: &Path) -> Result<(), StoreError> {
    let migration = run(dir, STEPS, None)?;
    if !migration.steps.is_empty() {
        warn!(
            from = migration.from,
            to = migration.to,
            "migrated the repo to the newest layout; older versions of ipfs-kit cannot open it"
        );
    }
    Ok(())
}

fn migrate(dir: &Path, steps: &[Step], to: Option<u32>) -> Result<Migration, StoreError> {
    if !dir.join(VERSION_FILE).exists() {
        return Err(layout(
            dir,
            "there is no repo in it; create one with `ipfs-kit init`".into(),
        ));
    }

    super::owner::check_owner(dir)?;
    let _lock = Lock::take(dir)?;
    run(dir, steps, to)
}

fn run(dir: &Path, steps: &[Step], to: Option<u32>) -> Result<Migration, StoreError> {
    let newest = steps.last().map_or(1, |step| step.from + 1);
    assert!(steps.iter().zip(1..).all(|(step, from)| step.from == from));
    let to = to.unwrap_or(newest);
    if to == 0 || to > newest {
        let reason = format!("unknown layout version {to}: expected 1 to {newest}");
        return Err(layout(dir, reason));
    }

    let from = version(dir)?;
    if from > newest {
        let reason = format!(
            "its layout is version {from}, but this program supports up to {newest}; use a newer \
             ipfs-kit"
        );
        return Err(layout(dir, reason));
    }
    if from > to {
        let reason = format!(
            "its layout is version {from} and cannot go back to {to}; restore a backup from before \
             the migration"
        );
        return Err(layout(dir, reason));
    }

    let mut completed = Vec::new();
    for step in steps.iter().filter(|step| (from..to).contains(&step.from)) {
        (step.run)(dir)?;
        let version = (step.from + 1).to_string();
        write_atomic(&dir.join(VERSION_FILE), version.as_bytes())
            .map_err(StoreError::io("migrating the repo"))?;
        completed.push(step.about);
    }

    Ok(Migration {
        from,
        to,
        steps: completed,
    })
}

/// The layout version of `dir`.
fn version(dir: &Path) -> Result<u32, StoreError> {
    let bytes = read_small(&dir.join(VERSION_FILE))
        .map_err(StoreError::io("reading the repo's version"))?;
    let text = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default())
        .trim()
        .to_owned();
    let text = if text == LAYOUT_WITH_STUBS {
        LAYOUT
    } else {
        &text
    };

    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| {
        layout(
            dir,
            format!(
                "invalid layout version {text:?}: expected a number such as {LAYOUT}; restore the \
                 file `{VERSION_FILE}` from a backup"
            ),
        )
    })
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fs};

    use super::*;
    use crate::files::sync_dir;

    thread_local! {
        /// Lines until a simulated crash.
        static LINES: Cell<u32> = const { Cell::new(u32::MAX) };
    }

    fn line() -> Result<(), StoreError> {
        let left = LINES.get();
        LINES.set(left.saturating_sub(1));
        if left == 0 {
            Err(StoreError::Closed)
        } else {
            Ok(())
        }
    }

    /// A step that moves the file `note` to `notes`, in capitals.
    fn capitals(dir: &Path) -> Result<(), StoreError> {
        let io = StoreError::io("migrating a note");
        line()?;
        if let Some(note) = read_small(&dir.join("note")).map_err(&io)? {
            line()?;
            write_atomic(&dir.join("notes"), &note.to_ascii_uppercase()).map_err(&io)?;
            line()?;
            fs::remove_file(dir.join("note")).map_err(&io)?;
            line()?;
            sync_dir(dir).map_err(&io)?;
        }
        line()
    }

    /// A step that adds a prefix to the notes, once.
    fn head(dir: &Path) -> Result<(), StoreError> {
        let io = StoreError::io("migrating notes");
        line()?;
        let notes = read_small(&dir.join("notes"))
            .map_err(&io)?
            .unwrap_or_default();
        if !notes.starts_with(b"3:") {
            line()?;
            write_atomic(&dir.join("notes"), &[b"3:", &notes[..]].concat()).map_err(&io)?;
        }
        line()
    }

    /// A repo with layout version 1.
    fn first_layout(dir: &Path) {
        Repo::init(dir).unwrap();
        fs::write(dir.join(VERSION_FILE), "1").unwrap();
    }

    const TWO: &[Step] = &[
        Step {
            from: 1,
            about: "notes in capitals",
            run: capitals,
        },
        Step {
            from: 2,
            about: "notes with a head",
            run: head,
        },
    ];

    #[test]
    fn an_interrupted_migration_is_completed_by_the_next_one() {
        for lines in 0..10 {
            let dir = tempfile::tempdir().unwrap();
            first_layout(dir.path());
            fs::write(dir.path().join("note"), "abc").unwrap();

            LINES.set(lines);
            let first = migrate(dir.path(), TWO, None);
            assert_eq!(first.is_ok(), lines >= 8, "{lines}");

            LINES.set(u32::MAX);
            let then = migrate(dir.path(), TWO, None).unwrap();
            assert_eq!(then.to, 3);
            assert_eq!(
                fs::read(dir.path().join("notes")).unwrap(),
                b"3:ABC",
                "{lines}"
            );
            assert!(!dir.path().join("note").exists());
            assert_eq!(
                migrate(dir.path(), TWO, None).unwrap(),
                Migration {
                    from: 3,
                    to: 3,
                    steps: Vec::new()
                }
            );

            // An older program refuses the newer layout and changes nothing.
            let text = Repo::migrate(dir.path(), None).unwrap_err().to_string();
            assert!(
                text.contains("version 3") && text.contains("newer"),
                "{text}"
            );
        }
    }

    #[test]
    fn unsupported_migrations_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert!(
            migrate(dir.path(), TWO, None)
                .unwrap_err()
                .to_string()
                .contains("init")
        );

        Repo::init(dir.path()).unwrap();
        let newest: u32 = LAYOUT.parse().unwrap();
        let nothing = Migration {
            from: newest,
            to: newest,
            steps: Vec::new(),
        };
        assert_eq!(Repo::migrate(dir.path(), None).unwrap(), nothing);
        assert!(
            Repo::migrate(dir.path(), Some(newest + 1))
                .unwrap_err()
                .to_string()
                .contains("unknown layout version")
        );

        first_layout(dir.path());
        assert_eq!(
            migrate(dir.path(), TWO, Some(2)).unwrap().steps,
            ["notes in capitals"]
        );
        assert!(
            migrate(dir.path(), TWO, Some(1))
                .unwrap_err()
                .to_string()
                .contains("cannot go back")
        );

        fs::write(dir.path().join(VERSION_FILE), "one").unwrap();
        assert!(
            migrate(dir.path(), TWO, None)
                .unwrap_err()
                .to_string()
                .contains("expected a number")
        );

        fs::write(dir.path().join(VERSION_FILE), "1").unwrap();
        let _lock = Lock::take(dir.path()).unwrap();
        assert!(matches!(
            migrate(dir.path(), TWO, None),
            Err(StoreError::Locked { .. })
        ));
    }
}
