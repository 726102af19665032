//! Raises the daemon's limit of open files. The usual soft limit of 1,024 is less than its
//! connections alone may need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use ipfs_kit_base::platform;
use ipfs_kit_config::Config;

/// The soft limit to request. It suffices for the highest `swarm.connections`, which a cluster can
/// set while the daemon runs. The hard limit may be a billion, which is too high: task programs
/// inherit the limit, and some close every possible descriptor.
const TARGET_LIMIT: u64 = 128 * 1024;
/// Descriptors for the repo, the API's clients and tasks.
const RESERVED_FILES: u64 = 512;

/// Raises the soft limit as far as the hard one allows; warns if that is too low for the settings.
pub(super) fn raise_limit(config: &Config) {
    let Rlimit {
        current: Some(soft),
        maximum,
    } = getrlimit(Resource::Nofile)
    else {
        return;
    };

    let wanted = [maximum, platform::MAX_OPEN_FILES]
        .into_iter()
        .flatten()
        .fold(TARGET_LIMIT, u64::min);
    let raised = soft < wanted
        && setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                maximum,
            },
        )
        .is_ok();

    let limit = if raised { wanted } else { soft };
    let needed = u64::from(config.limits.connections) + RESERVED_FILES;
    if limit < needed {
        warn!(
            "this process may open only {limit} files, but may need {needed}; lower \
             `swarm.connections`, or raise the limit (`ulimit -n`, or LimitNOFILE in systemd)"
        );
    }
}
