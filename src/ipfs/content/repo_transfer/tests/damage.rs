//! Exports that are damaged or encrypted: a check names what an import then lacks.

use std::path::PathBuf;

use tempfile::TempDir;

use ipfs_kit_backup::{Destination, SecretKey, Storage};

use super::*;
use crate::content::repo_transfer::{Losses, PackedExport};

/// The bytes 1 to 32.
const AGE_KEY: &str = "AGE-SECRET-KEY-1QYPQXPQ9QCRSSZG2PVXQ6RS0ZQG3YYC5Z5TPWXQERGD3C8G7RUSQGPQYEE";

/// An export of [`filled`], with a state and keys.
struct Case {
    dir: TempDir,
    from: Content,
    key_file: Option<PathBuf>,
}

impl Case {
    async fn new(is_encrypted: bool) -> Case {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join("key");
        fs::write(&key_file, AGE_KEY).unwrap();
        let case = Case {
            from: filled(dir.path()).await,
            key_file: is_encrypted.then_some(key_file),
            dir,
        };

        let mut writer = ExportWriter::begin_with(&case.folder(), case.key()).unwrap();
        writer.state(b"the state").unwrap();
        writer.keys(case.from.repo().dir()).unwrap();
        export_with(&case.from, writer).await;
        case
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("export")
    }

    fn key(&self) -> Option<SecretKey> {
        let file = self.key_file.as_deref();
        file.map(|file| SecretKey::read(file).unwrap())
    }

    /// The names of all its files.
    fn objects(&self) -> Vec<String> {
        let mut objects = Vec::new();
        for folder in ["", "packs/", "indexes/"] {
            let entries = fs::read_dir(self.folder().join(folder)).unwrap().flatten();
            let files = entries.filter(|entry| entry.path().is_file());
            objects.extend(files.map(|file| format!("{folder}{}", file.file_name().display())));
        }
        objects
    }

    fn pack(&self) -> String {
        let mut objects = self.objects().into_iter();
        objects.find(|name| name.starts_with("packs/")).unwrap()
    }

    async fn check(&self) -> Losses {
        let storage = Storage::Folder(self.folder());
        let destination = Destination::new(storage, self.key(), "here".into());
        let export = PackedExport::open(destination).await.unwrap().unwrap();
        export.check(&|_| ()).await.unwrap()
    }

    /// Imports it into a new repo; returns that repo's pins, and the skipped items.
    async fn import(&self) -> (Vec<Pin>, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let to = content(&dir.path().join("repo"));
        let export = ExportFolder::open(&self.folder(), self.key_file.as_deref()).await;
        let imported = import(&to, Arc::new(export.unwrap()), FilesImport::AsRoot).await;

        let checks: Vec<_> = to.check_pins().try_collect().await.unwrap();
        assert!(checks.iter().all(|check| check.ok));
        (pins(&to), imported.unwrap().1)
    }
}

fn flip_middle(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn cut_to_a_third(path: &Path) {
    let bytes = fs::read(path).unwrap();
    fs::write(path, &bytes[..bytes.len() / 3]).unwrap();
}

fn remove(path: &Path) {
    fs::remove_file(path).unwrap();
}

#[tokio::test]
async fn the_loss_of_any_file_but_a_pack_is_found_and_costs_nothing() {
    let case = Case::new(false).await;
    let intact = case.check().await;
    assert!(intact.damaged.is_empty() && intact.incomplete.is_empty());

    let others = Vec::from_iter(case.objects().into_iter().filter(|it| *it != case.pack()));
    assert_eq!(others.len(), 9);
    for (name, harm) in others.iter().zip([flip_middle, remove].iter().cycle()) {
        let path = case.folder().join(name);
        let whole = fs::read(&path).unwrap();
        harm(&path);

        let losses = case.check().await;
        assert_eq!(losses.damaged, [format!("{name} is missing or damaged")]);
        assert!(losses.incomplete.is_empty(), "{name}");
        assert_eq!(case.import().await, (pins(&case.from), vec![]), "{name}");
        fs::write(&path, whole).unwrap();
    }
}

#[tokio::test]
async fn a_check_names_the_pins_that_an_import_of_a_damaged_pack_skips() {
    for is_encrypted in [false, true] {
        let case = Case::new(is_encrypted).await;
        let path = case.folder().join(case.pack());
        let index = case.folder().join(case.pack().replace("packs", "indexes"));
        let whole = fs::read(&path).unwrap();
        let remove_with_index = |pack: &Path| [pack, &index].into_iter().for_each(remove);

        let harms: [&dyn Fn(&Path); 4] =
            [&flip_middle, &cut_to_a_third, &remove, &remove_with_index];
        for (number, harm) in harms.into_iter().enumerate() {
            fs::write(&path, &whole).unwrap();
            harm(&path);

            let losses = case.check().await;
            let (imported, skipped) = case.import().await;
            assert!(losses.damaged.len() == 1 && losses.damaged[0].starts_with("packs/"));
            assert!(imported.len() < 2, "{number}: {skipped:?}");
            assert_eq!(number == 0, imported.len() == 1, "{number}: {skipped:?}");

            for pin in pins(&case.from) {
                let names = |line: &String| line.starts_with(&format!("pin {}", pin.cid));
                let is_lost = !imported.contains(&pin);
                assert_eq!(losses.incomplete.iter().any(names), is_lost, "{number}");
                assert_eq!(skipped.iter().any(names), is_lost, "{number}");
            }
        }
    }
}

#[tokio::test]
async fn damage_beside_the_blocks_of_a_pack_is_no_loss() {
    let case = Case::new(false).await;
    let path = case.folder().join(case.pack());
    fs::write(&path, [fs::read(&path).unwrap(), b"junk".into()].concat()).unwrap();

    let losses = case.check().await;
    assert!(losses.damaged.len() == 1 && losses.incomplete.is_empty());
    assert_eq!(case.import().await, (pins(&case.from), vec![]));
}

#[tokio::test]
async fn the_loss_of_both_copies_is_reported() {
    let case = Case::new(false).await;
    let lose = |name: &str| {
        remove(&case.folder().join(format!("{name}.a")));
        flip_middle(&case.folder().join(format!("{name}.b")));
    };

    lose("pins-0");
    lose("keys");
    assert_eq!(case.check().await.incomplete.len(), 2);
    let (imported, skipped) = case.import().await;
    assert!(imported.is_empty() && skipped.len() == 2, "{skipped:?}");
    assert!(skipped[0].starts_with("archive keys") && skipped[1].starts_with("archive pins-0"));

    lose("ipfs-kit-export");
    let refusal = ExportFolder::open(&case.folder(), None)
        .await
        .err()
        .unwrap();
    assert!(refusal.to_string().contains("is damaged"), "{refusal}");
}

#[tokio::test]
async fn a_key_encrypts_every_file() {
    let case = Case::new(true).await;
    for name in case.objects() {
        let bytes = fs::read(case.folder().join(&name)).unwrap();
        assert!(bytes.starts_with(b"age-encryption.org/"), "{name}");
    }
    assert_eq!(case.import().await, (pins(&case.from), vec![]));

    let refusal = ExportFolder::open(&case.folder(), None)
        .await
        .err()
        .unwrap();
    assert!(refusal.to_string().contains("--key-file"), "{refusal}");
}

/// Writes an export as the releases up to 0.3.0 did.
async fn export_plainly(from: &Content, to: &Path) {
    let mut car = Vec::new();
    let mut lines = Vec::new();
    let mut done = Exported::default();
    let mut pieces = from.export_repo();
    while let Some(piece) = pieces.try_next().await.unwrap() {
        match piece {
            ExportPiece::Car(bytes) => car.extend(bytes),
            ExportPiece::Pins(rows) => lines.extend(rows.iter().flat_map(PinRow::line)),
            ExportPiece::Again => lines.clear(),
            ExportPiece::Done(totals) => done = totals,
        }
    }

    let manifest = serde_json::json!({
        "format": "ipfs-kit-repo", "version": 1, "peer_id": "", "made_unix_ms": 0, "left_out": [],
        "files_root": done.files_root, "pins": done.pins, "blocks": done.blocks, "bytes": done.bytes,
    });
    fs::remove_dir_all(to).unwrap();
    fs::create_dir(to).unwrap();
    fs::write(to.join("repo.json"), manifest.to_string()).unwrap();
    fs::write(to.join("pins.jsonl"), lines).unwrap();
    fs::write(to.join("blocks.car"), car).unwrap();
}

#[tokio::test]
async fn the_intact_parts_of_a_released_export_are_imported() {
    let case = Case::new(false).await;
    export_plainly(&case.from, &case.folder()).await;
    assert_eq!(case.import().await, (pins(&case.from), vec![]));

    let keep_one_line = |path: &Path| {
        let lines = fs::read_to_string(path).unwrap();
        fs::write(path, lines.split_inclusive('\n').next().unwrap()).unwrap();
    };
    let make_endless = |path: &Path| fs::write(path, [b'x'; 10_000]).unwrap();
    let harms = [
        ("blocks.car", flip_middle as fn(&Path), "block ", 1),
        ("blocks.car", cut_to_a_third, "archive blocks.car", 0),
        ("pins.jsonl", keep_one_line, "archive pins: ", 1),
        ("pins.jsonl", make_endless, "archive pins.jsonl", 0),
    ];
    for (name, harm, report, pins_left) in harms {
        export_plainly(&case.from, &case.folder()).await;
        harm(&case.folder().join(name));

        let (imported, skipped) = case.import().await;
        assert!(skipped[0].starts_with(report), "{skipped:?}");
        assert_eq!(imported.len(), pins_left, "{skipped:?}");
    }

    fs::write(case.folder().join("repo.json"), "{").unwrap();
    assert!(ExportFolder::open(&case.folder(), None).await.is_err());
    let refusal = ExportFolder::open(case.dir.path(), None)
        .await
        .err()
        .unwrap();
    assert!(refusal.to_string().contains("repo export"), "{refusal}");
}
