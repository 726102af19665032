//! Writes the Rust types of `proto/*.proto` beside them, or those of the folder that the
//! argument names.

use std::{error::Error, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(
        std::env::args()
            .nth(1)
            .unwrap_or(concat!(env!("CARGO_MANIFEST_DIR"), "/..").to_owned()),
    );
    let built = std::env::temp_dir().join(format!("generate-proto-{}", std::process::id()));
    fs::create_dir_all(&built)?;

    for entry in fs::read_dir(&folder)? {
        let file = entry?.file_name();
        let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".proto")) else {
            continue;
        };

        let set = protox::compile([folder.join(format!("{name}.proto"))], [&folder])?;
        prost_build::Config::new()
            .bytes(["."])
            .out_dir(&built)
            .compile_fds(set)?;

        let generated = fs::read(built.join(format!("ipfs_kit.{name}.rs")))?;
        let target = folder.join(format!("{name}.rs"));
        // A new modification time would make cargo compile the crate again.
        if fs::read(&target).ok().as_ref() != Some(&generated) {
            fs::write(target, generated)?;
        }
    }

    Ok(fs::remove_dir_all(built)?)
}
