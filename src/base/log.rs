//! The macros with which all crates log.
//!
//! Users filter the log by targets such as `ipfs_kit::cluster`, which do not follow the division
//! into crates. The macros of `tracing` would put the crate's own name in front.

/// The target of a crate's root module, in two pieces.
const fn root_of(crate_name: &[u8]) -> [&[u8]; 2] {
    match crate_name {
        b"ipfs_kit_ipfs" | b"ipfs_kit_server" => [b"ipfs_kit", b""],
        b"ipfs_kit_member" => [b"ipfs_kit::", b"cluster"],
        b"ipfs_kit_pins" => [b"ipfs_kit::", b"cluster::pins"],
        b"ipfs_kit_tasks" => [b"ipfs_kit::", b"cluster::tasks"],
        b"ipfs_kit_worker" => [b"ipfs_kit::", b"work"],
        _ => match crate_name.split_at_checked("ipfs_kit_".len()) {
            Some((b"ipfs_kit_", subject)) => [b"ipfs_kit::", subject],
            _ => [b"ipfs_kit", b""],
        },
    }
}

/// The pieces of a module's target.
const fn pieces(module_path: &str) -> [&[u8]; 3] {
    let path = module_path.as_bytes();
    let mut end = 0;
    while end < path.len() && path[end] != b':' {
        end += 1;
    }

    let (crate_name, modules) = path.split_at(end);
    let [prefix, subject] = root_of(crate_name);
    [prefix, subject, modules]
}

pub const fn target_length(module_path: &str) -> usize {
    let [prefix, subject, modules] = pieces(module_path);
    prefix.len() + subject.len() + modules.len()
}

pub const fn target_bytes<const LENGTH: usize>(module_path: &str) -> [u8; LENGTH] {
    let [prefix, subject, modules] = pieces(module_path);
    let mut target = [0; LENGTH];
    let (first, rest) = target.split_at_mut(prefix.len());
    let (second, third) = rest.split_at_mut(subject.len());
    first.copy_from_slice(prefix);
    second.copy_from_slice(subject);
    third.copy_from_slice(modules);
    target
}

/// The path that the current module has below `ipfs_kit`, as a constant.
#[macro_export]
macro_rules! log_target {
    () => {{
        const LENGTH: usize = $crate::log::target_length(module_path!());
        const BYTES: [u8; LENGTH] = $crate::log::target_bytes(module_path!());
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => unreachable!(),
        };
        TARGET
    }};
}

/// As `tracing::error!`, with the module's [`log_target!`].
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => {{
        const LOG_TARGET: &str = $crate::log_target!();
        ::tracing::error!(target: LOG_TARGET, $($event)+)
    }};
}

/// As `tracing::warn!`, with the module's [`log_target!`].
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => {{
        const LOG_TARGET: &str = $crate::log_target!();
        ::tracing::warn!(target: LOG_TARGET, $($event)+)
    }};
}

/// As `tracing::info!`, with the module's [`log_target!`].
#[macro_export]
macro_rules! info {
    ($($event:tt)+) => {{
        const LOG_TARGET: &str = $crate::log_target!();
        ::tracing::info!(target: LOG_TARGET, $($event)+)
    }};
}

/// As `tracing::debug!`, with the module's [`log_target!`].
#[macro_export]
macro_rules! debug {
    ($($event:tt)+) => {{
        const LOG_TARGET: &str = $crate::log_target!();
        ::tracing::debug!(target: LOG_TARGET, $($event)+)
    }};
}

/// As `tracing::trace!`, with the module's [`log_target!`].
#[macro_export]
macro_rules! trace {
    ($($event:tt)+) => {{
        const LOG_TARGET: &str = $crate::log_target!();
        ::tracing::trace!(target: LOG_TARGET, $($event)+)
    }};
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_target_does_not_name_its_crate() {
        assert_eq!(log_target!(), "ipfs_kit::base::log::tests");
    }

    #[test]
    fn the_crates_of_a_cluster_log_below_its_target() {
        let target = |module| String::from_utf8(super::pieces(module).concat()).unwrap();

        assert_eq!(target("ipfs_kit_member"), "ipfs_kit::cluster");
        assert_eq!(target("ipfs_kit_cluster::raft"), "ipfs_kit::cluster::raft");
        assert_eq!(
            target("ipfs_kit_tasks::intake"),
            "ipfs_kit::cluster::tasks::intake"
        );
        assert_eq!(target("ipfs_kit_ipfs::exchange"), "ipfs_kit::exchange");
        assert_eq!(target("ipfs_kit::cli"), "ipfs_kit::cli");
    }
}
