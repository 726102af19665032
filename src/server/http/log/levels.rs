//! Sans-IO: the subsystems of the log, and their levels.

use std::collections::BTreeMap;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

use ipfs_kit_base::CollectMap;

/// The subsystem names that users see, each with its tracing target prefix.
const SUBSYSTEMS: &[(&str, &str)] = &[
    ("api", "ipfs_kit::http"),
    ("bitswap", "ipfs_kit::exchange"),
    ("cluster", "ipfs_kit::cluster"),
    ("content", "ipfs_kit::content"),
    ("core", "ipfs_kit"),
    ("dht", "ipfs_kit::net::dht"),
    ("gateway", "ipfs_kit::gateway"),
    ("libp2p", "libp2p"),
    ("metadata", "ipfs_kit::metadata"),
    ("names", "ipfs_kit::names"),
    ("net", "ipfs_kit::net"),
    ("quic", "quinn"),
    ("raft", "openraft"),
    ("routing", "ipfs_kit::routing"),
    ("store", "ipfs_kit::store"),
    ("web", "ipfs_kit::web"),
    ("work", "ipfs_kit::work"),
];

/// Libraries through which peers could fill the log, or which would log the headers of requests.
const QUIET: &[(&str, LevelFilter)] = &[
    ("h2", LevelFilter::WARN),
    ("libp2p", LevelFilter::WARN),
    ("libp2p_autonat", LevelFilter::ERROR),
    ("libp2p_gossipsub", LevelFilter::ERROR),
    ("multistream_select", LevelFilter::WARN),
    ("openraft", LevelFilter::ERROR),
    // It logs an error for each call that meets a stopped Raft. The caller gets that error too.
    ("openraft::raft::raft_inner", LevelFilter::OFF),
    ("quinn", LevelFilter::ERROR),
    ("sled", LevelFilter::WARN),
    ("tungstenite", LevelFilter::WARN),
    ("yamux", LevelFilter::OFF),
];

/// The name and the target of each subsystem.
pub(crate) fn subsystems() -> impl Iterator<Item = (&'static str, &'static str)> {
    SUBSYSTEMS.iter().copied()
}

/// Reads a level, also by its name in Go or Python.
pub fn level_named(name: &str) -> Result<LevelFilter, String> {
    match name.to_ascii_lowercase().as_str() {
        "error" | "critical" | "dpanic" | "panic" | "fatal" => Ok(LevelFilter::ERROR),
        "warn" | "warning" => Ok(LevelFilter::WARN),
        "info" => Ok(LevelFilter::INFO),
        "debug" => Ok(LevelFilter::DEBUG),
        "trace" => Ok(LevelFilter::TRACE),
        _ => Err(format!(
            "unrecognized level: \"{name:.40}\"; use error, warn, info, debug or trace"
        )),
    }
}

/// Log levels by target prefix. The empty prefix holds the default level.
#[derive(Clone, Debug)]
pub struct Levels(BTreeMap<String, LevelFilter>);

impl Levels {
    /// One level for everything, capped for the libraries in [`QUIET`].
    pub fn all(level: LevelFilter) -> Levels {
        let quiet = QUIET
            .iter()
            .map(|&(target, cap)| (target.to_owned(), cap.min(level)));
        Levels(quiet.chain([(String::new(), level)]).collect_map())
    }

    /// The levels of a filter, such as that of `RUST_LOG`.
    pub fn of_filter(filter: &EnvFilter) -> Levels {
        let directive = |text: &str| {
            let (target, level) = text.rsplit_once('=').unwrap_or(("", text));
            Some((target.to_owned(), level.parse().ok()?))
        };
        Levels(
            filter
                .to_string()
                .split(',')
                .filter_map(directive)
                .collect_map(),
        )
    }

    pub fn get(&self, target: &str) -> LevelFilter {
        let longest = self
            .0
            .iter()
            .rfind(|(prefix, _)| target.starts_with(prefix.as_str()));
        longest.map_or(LevelFilter::OFF, |(_, level)| *level)
    }

    /// Sets the level of a target and of all below it.
    pub fn set(&mut self, target: &str, level: LevelFilter) {
        self.0.retain(|other, _| !other.starts_with(target));
        self.0.insert(target.to_owned(), level);
    }

    pub(super) fn filter(&self) -> EnvFilter {
        let directives = self.0.iter().map(|(target, level)| match target.as_str() {
            "" => level.to_string(),
            target => format!("{target}={level}"),
        });
        EnvFilter::new(directives.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// yamux has a warning for a peer that goes away, and an error for each that breaks its
    /// protocol.
    #[test]
    fn peers_cannot_fill_the_log_through_the_multiplexer() {
        for level in [LevelFilter::ERROR, LevelFilter::WARN, LevelFilter::INFO] {
            let log = tracing_subscriber::fmt()
                .with_env_filter(Levels::all(level).filter())
                .finish();
            tracing::subscriber::with_default(log, || {
                assert!(tracing::enabled!(target: "ipfs_kit::net", tracing::Level::ERROR));
                assert!(
                    !tracing::enabled!(target: "yamux::connection", tracing::Level::ERROR),
                    "{level}"
                );
            });
        }
    }

    #[test]
    fn a_call_that_meets_a_stopping_raft_is_no_error_in_the_log() {
        let levels = Levels::all(LevelFilter::INFO);
        assert_eq!(levels.get("openraft::raft::raft_inner"), LevelFilter::OFF);
        assert_eq!(levels.get("openraft::core::raft_core"), LevelFilter::ERROR);
    }

    #[test]
    fn debugging_everything_leaves_out_the_negotiation_of_each_stream() {
        let levels = Levels::all(LevelFilter::DEBUG);
        assert_eq!(levels.get("ipfs_kit::net"), LevelFilter::DEBUG);
        assert_eq!(
            levels.get("multistream_select::dialer_select"),
            LevelFilter::WARN
        );
    }

    #[test]
    fn the_longest_prefix_decides_and_a_change_covers_all_below_it() {
        let mut levels = Levels::of_filter(&EnvFilter::new("warn,ipfs_kit::net::dht=debug,sled"));
        let shown = |levels: &Levels| {
            ["ipfs_kit::net", "ipfs_kit::net::dht", "sled"]
                .map(|target| levels.get(target).to_string())
        };
        assert_eq!(shown(&levels), ["warn", "debug", "trace"]);

        levels.set("ipfs_kit::net", LevelFilter::INFO);
        assert_eq!(
            shown(&Levels::of_filter(&levels.filter())),
            ["info", "info", "trace"]
        );
    }
}
