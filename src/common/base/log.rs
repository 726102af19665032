//! The macros with which all crates log.
//!
//! Users filter the log by targets such as `ipfs_kit::cluster`, whichever crate has that module.
//! The macros of `tracing` would put the crate's own name in front.

const ROOT: &[u8] = b"ipfs_kit";

/// A module's path without its crate, such as `::cluster::pins`.
const fn below_crate(module_path: &str) -> &[u8] {
    let mut rest = module_path.as_bytes();
    while let [first, others @ ..] = rest
        && *first != b':'
    {
        rest = others;
    }
    rest
}

pub const fn target_length(module_path: &str) -> usize {
    ROOT.len() + below_crate(module_path).len()
}

pub const fn target_bytes<const LENGTH: usize>(module_path: &str) -> [u8; LENGTH] {
    let mut target = [0; LENGTH];
    let (root, modules) = target.split_at_mut(ROOT.len());
    root.copy_from_slice(ROOT);
    modules.copy_from_slice(below_crate(module_path));
    target
}

/// The path that the current module has below `ipfs_kit`, as a constant.
#[macro_export]
macro_rules! log_target {
    () => {{
        const LENGTH: usize = $crate::base::log::target_length(module_path!());
        const BYTES: [u8; LENGTH] = $crate::base::log::target_bytes(module_path!());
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
}
