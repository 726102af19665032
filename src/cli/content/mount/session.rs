//! Resolves the reference, mounts it, and unmounts it at a signal.

use std::{fs, io, path::Path};

use fuser::{Config, MountOption, Session};

use super::{MountArgs, filesystem::Mounted, inodes::Inodes, remote::Remote};
use crate::{
    base::spawn_blocking,
    cli::{
        Context, Failure, Need, content::registry::warn, node::daemon::Stop, reach, upload::failure,
    },
    http::{Client, rest::entries::unescape},
    names::ContentPath,
    registry::{Collection, Version},
};

pub async fn run(args: MountArgs, context: &Context) -> Result<(), Failure> {
    let MountArgs { reference, dir } = args;
    let timeout = context.timeout();
    let timeout = timeout.ok_or_else(|| {
        Failure::new("`mount` needs a `--timeout` above 0, because reads could otherwise hang")
    })?;

    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client().clone();
    let root = client
        .entry(&content_path(&client, &reference, context).await?)
        .await?;
    let address = String::from_utf8_lossy(&unescape(&root.name)).into_owned();
    let bytes = client
        .stat(&address)
        .await?
        .cumulative_size
        .unwrap_or(root.size);
    node.close().await;

    let cid = root.cid.clone();
    let mut config = Config::default();
    config.mount_options = vec![
        MountOption::FSName(crate::base::cid::parse(&cid)?.to_string()),
        MountOption::Subtype("ipfs-kit".into()),
        MountOption::RO,
        MountOption::NoSuid,
        MountOption::NoDev,
        MountOption::DefaultPermissions,
    ];

    prepare(&dir)?;
    let mut stop = Stop::listen()?;
    let mounted = Mounted::new(
        Remote { client, timeout },
        Inodes::new(address, root),
        bytes,
    );
    let mut session = Session::new(mounted, &dir, &config).map_err(|error| {
        failure(
            &dir,
            format!(
                "failed to mount: {error}; mounting needs /dev/fuse, and either root or the \
                 fuse3 package"
            ),
        )
    })?;

    let mut unmounter = session.unmount_callable();
    let serving = spawn_blocking(move || session.run());
    context.note(&format!(
        "mounted {cid} at {}; Ctrl-C unmounts it",
        dir.display()
    ));

    let result = tokio::select! {
        result = serving => result.unwrap_or_else(|error| Err(io::Error::other(error))),
        () = stop.wait() => unmounter.unmount(),
    };
    result.map_err(|error| failure(&dir, error))
}

/// Resolves `dataset:NAME` and `model:NAME` to a CID; validates any other reference as a content
/// path.
async fn content_path(
    client: &Client,
    reference: &str,
    context: &Context,
) -> Result<String, Failure> {
    let Some((kind, name)) = reference
        .split_once(':')
        .filter(|(kind, _)| Collection::NAMES.contains(kind))
    else {
        return match ContentPath::parse(reference) {
            Ok(_) => Ok(reference.into()),
            Err(error) => Err(Failure::new(format!(
                "{error}; for a dataset or a model, use `dataset:NAME` or `model:NAME`"
            ))),
        };
    };

    let version: Version = client
        .get_json("/api/v1/registry/version", &[("kind", kind), ("arg", name)])
        .await?;
    warn(context, &version.warnings);
    Ok(version.cid)
}

/// Creates the folder, or checks that a mount hides nothing in it.
fn prepare(dir: &Path) -> Result<(), Failure> {
    match fs::read_dir(dir).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(failure(dir, "the folder is not empty; choose another")),
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound => fs::create_dir(dir).map_err(|error| failure(dir, error)),
            io::ErrorKind::NotConnected => Err(failure(
                dir,
                "a stale mount exists here; remove it with `fusermount3 -u` or `umount`",
            )),
            _ => Err(failure(dir, error)),
        },
    }
}
