//! Interprets the operations in `vectors.txt`.

use super::*;

/// Runs an operation of the boxo reference program.
pub(super) async fn run(content: &Content, line: &str) -> Result<(), ContentError> {
    let files = content.files();
    let f: Vec<&str> = line.split_whitespace().collect();

    match f.as_slice() {
        ["mkdir", at, version, hash] => {
            let options = DirOptions {
                parents: true,
                style: style(version, hash),
                attributes: Attributes::default(),
            };
            files.mkdir(&path(at), &options, true).await
        }
        [
            "write",
            at,
            offset,
            truncate,
            raw,
            version,
            hash,
            seed,
            size,
        ] => {
            let options = WriteOptions {
                offset: offset.parse().unwrap(),
                create: true,
                parents: true,
                truncate: *truncate == "true",
                raw_leaves: raw.parse().ok(),
                style: style(version, hash),
                ..WriteOptions::default()
            };
            files
                .write(
                    &path(at),
                    &options,
                    pieces(noise(seed.parse().unwrap(), size.parse().unwrap())),
                    true,
                )
                .await
        }
        ["add", at, version, raw, links, chunk, seed, size] => {
            let params = ImportParams {
                cid_version: version.parse().unwrap(),
                raw_leaves: raw.parse().unwrap(),
                max_file_links: links.parse().unwrap(),
                chunker: Chunking::Size(chunk.parse().unwrap()),
                ..ImportParams::default()
            };
            let bytes = noise(seed.parse().unwrap(), size.parse().unwrap());
            let options = AddOptions {
                params,
                pin: false,
                ..AddOptions::default()
            };
            let added = content.add_bytes(bytes, options).await?;
            files
                .cp(
                    &format!("/ipfs/{}", added.cid),
                    &path(at),
                    &CpOptions::default(),
                    true,
                )
                .await
        }
        ["folder", at, from, to] => {
            let mut adder = content.add_tree(AddOptions {
                pin: false,
                ..AddOptions::default()
            })?;
            for n in from.parse::<u32>().unwrap()..to.parse().unwrap() {
                adder
                    .file(
                        format!("top/{n:0250}").as_bytes(),
                        Attributes::default(),
                        pieces(""),
                    )
                    .await?;
            }
            let added = adder.finish().await?.last().unwrap().cid;
            files
                .cp(
                    &format!("/ipfs/{added}"),
                    &path(at),
                    &CpOptions::default(),
                    true,
                )
                .await
        }
        [change @ ("fill" | "drain"), at, from, to] => {
            let added = content
                .add_bytes(
                    Bytes::new(),
                    AddOptions {
                        pin: false,
                        ..AddOptions::default()
                    },
                )
                .await?;
            let from: u32 = from.parse().unwrap();
            let to: u32 = to.parse().unwrap();
            for n in from..to {
                let at = format!("{at}/{n:0250}");
                let flush = n % 100 == 0 || n + 1 == to;
                if *change == "fill" {
                    files
                        .cp(
                            &format!("/ipfs/{}", added.cid),
                            &path(&at),
                            &CpOptions::default(),
                            flush,
                        )
                        .await?;
                } else {
                    assert_eq!(files.rm(&[at], false, false).await?, [] as [String; 0]);
                }
            }
            Ok(())
        }
        ["cp", from, to] => files.cp(from, &path(to), &CpOptions::default(), true).await,
        ["mv", from, to] => files.mv(&path(from), &path(to), true).await,
        ["rm", at] => files
            .rm(&[at.to_string()], true, false)
            .await
            .map(|failures| assert!(failures.is_empty())),
        ["chcid", at, version, hash] => {
            files
                .chcid(&path(at), Some(style(version, hash)), true)
                .await
        }
        ["chmod", at, mode] => {
            files
                .chmod(&path(at), u32::from_str_radix(mode, 8).unwrap(), true)
                .await
        }
        ["touch", at, seconds, nanos] => {
            files
                .touch(
                    &path(at),
                    (seconds.parse().unwrap(), nanos.parse().unwrap()),
                    true,
                )
                .await
        }
        other => panic!("{other:?}"),
    }
}
