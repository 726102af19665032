//! Resolves the reference, mounts it, and unmounts it at a signal.

use std::{fs, io, os::fd::AsFd, path::Path};

use fuser::{Config, MountOption, Session, SessionACL};

use ipfs_kit_base::spawn_blocking;
use ipfs_kit_client::{Client, origin::Base};
use ipfs_kit_datasets::{Modes, split_reference};
use ipfs_kit_ipfs::names::ContentPath;
use ipfs_kit_server::http::rest::entries::unescape;

use super::{
    MountArgs,
    filesystem::{Device, Mounted},
    inodes::Inodes,
    remote::Remote,
};
use crate::cli::{
    Context, Failure, Need, content::registry::warn, node::daemon::Stop, reach, upload::failure,
};

pub(crate) async fn run(args: MountArgs, context: &Context) -> Result<(), Failure> {
    let MountArgs {
        reference,
        dir,
        allow_other,
    } = args;
    let timeout = context.timeout();
    let timeout = timeout.ok_or_else(|| {
        Failure::new("`mount` needs a `--timeout` above 0, because reads could otherwise hang")
    })?;

    let node = reach::node(context, Need::Daemon).await?;
    let client = node.client().clone().for_poor_link()?;
    let (path, modes) = content_path(&client, &reference, context).await?;
    let root = client.entry(&path).await?;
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
        MountOption::FSName(ipfs_kit_base::cid::parse(&cid)?.to_string()),
        MountOption::Subtype("ipfs-kit".into()),
        MountOption::RO,
        MountOption::NoSuid,
        MountOption::NoDev,
        MountOption::DefaultPermissions,
    ];
    if allow_other {
        config.acl = SessionACL::All;
    }

    prepare(&dir)?;
    let mut stop = Stop::listen()?;
    let device = Device::default();
    let mounted = Mounted::new(
        Remote { client, timeout },
        Inodes::new(address, root, modes),
        bytes,
        device.clone(),
    );
    let mut session = Session::new(mounted, &dir, &config).map_err(|error| {
        let mut reason = format!(
            "failed to mount: {error}; mounting needs /dev/fuse, and either root or the fuse3 \
             package"
        );
        if allow_other {
            reason += ". Without root, `--allow-other` needs `user_allow_other` in /etc/fuse.conf";
        }
        failure(&dir, reason)
    })?;

    let own_handle = session.as_fd().try_clone_to_owned();
    let _ = device.set(own_handle.map_err(|error| failure(&dir, error))?.into());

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

/// Resolves a version to its CID and its modes; validates any other reference as a
/// content path.
async fn content_path(
    client: &Client,
    reference: &str,
    context: &Context,
) -> Result<(String, Modes), Failure> {
    let Some((kind, name)) = split_reference(reference) else {
        return match ContentPath::parse(reference) {
            Ok(_) => Ok((reference.into(), Modes::default())),
            Err(error) => Err(Failure::new(format!(
                "{error}; for a dataset or a model, use `dataset:NAME` or `model:NAME`"
            ))),
        };
    };

    let location = client.locate_version(kind, name).await?;
    warn(context, &location.version.warnings);
    let modes = client.modes(&Base::of(&location)).await?;
    Ok((location.address(), modes))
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
