//! Records in the repo where this daemon's settings come from.

use ipfs_kit_config::{Config, keys, launch::Launch};

use super::DaemonArgs;
use crate::cli::{Context, Failure};

/// Writes `launch.json`; the repo must be locked. A failed write is only a warning, because a
/// daemon must be able to start on a full disk.
pub(super) fn record(args: &DaemonArgs, config: &Config, context: &Context) -> Result<(), Failure> {
    // These flags change only `config`.
    let flags = [
        ("api.address", "--api", args.api.is_some()),
        ("api.address", "--host", args.host.is_some()),
        ("api.address", "--port", args.port.is_some()),
        ("swarm.listen", "--swarm", !args.swarm.is_empty()),
        (
            "dht.namespace",
            "--dht-namespace",
            args.dht_namespace.is_some(),
        ),
        ("cluster.join", "--join", !args.join.is_empty()),
    ];
    let mut settings = context.settings()?.clone();
    for (name, flag, _) in flags.into_iter().filter(|(.., is_given)| *is_given) {
        let key = keys::find(name).expect("the setting is in the table");
        settings.flag(name, flag, key.value(config));
    }

    if let Some(file) = &settings.file {
        context.search().keep_inheriting(file);
    }

    let previous = Launch::load(&config.repo).ok().flatten();
    let saved = Launch::current(&config.repo, &context.search(), &settings).and_then(|launch| {
        // `config set` may have changed that file for this start.
        if let Some(file) = previous.as_ref().and_then(Launch::file)
            && file.is_file()
            && !launch.reads(&file)
        {
            context.note(&format!(
                "note: the previous daemon read {}, and this one does not",
                file.display()
            ));
        }
        if previous.as_ref() == Some(&launch) {
            Ok(())
        } else {
            launch.save()
        }
    });
    if let Err(error) = saved {
        warn!(
            %error,
            "failed to write launch.json; `ipfs-kit config` needs `--config` to find these settings"
        );
    }
    Ok(())
}
