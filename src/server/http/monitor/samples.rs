//! The metrics of the process, its disk and its cluster, which are read at each scrape.

use prometheus_client::{
    encoding::text::encode_registry,
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

use ipfs_kit_net::Traffic;
use ipfs_kit_node::Node;

use crate::http::{rest::process, serving::Serving};

/// Renders these metrics as OpenMetrics text, without the final `# EOF` line.
pub(super) fn text(node: &Node, serving: Option<&Serving>, is_ready: bool) -> String {
    let gauge = |value: u64| ConstGauge::new(value as i64);
    let mut registry = Registry::default();

    registry.register(
        "process_cpu_seconds",
        "Processor time",
        ConstCounter::new(process::cpu_seconds()),
    );
    if let Some(bytes) = ipfs_kit_base::platform::resident_bytes() {
        registry.register(
            "process_resident_memory_bytes",
            "Resident memory",
            gauge(bytes),
        );
    }

    let prefixed = registry.sub_registry_with_prefix("ipfs_kit");
    prefixed.register(
        "ready",
        "Whether /ready answers 200",
        gauge(is_ready.into()),
    );
    if let Ok(bytes) = node.repo().free_bytes() {
        prefixed.register(
            "disk_free_bytes",
            "Free space on the repo's disk",
            gauge(bytes),
        );
    }

    if let Some(serving) = serving {
        prefixed.register(
            "uptime_seconds",
            "Time since the daemon's start",
            gauge(serving.uptime().as_secs()),
        );
        serving.operations.register(prefixed);
    }

    if let Ok(online) = node.online() {
        let [received, sent] = online.net.bandwidth().bytes(&Traffic::All);
        prefixed.register(
            "network_received_bytes",
            "Bytes from peers, of all protocols",
            ConstCounter::new(received),
        );
        prefixed.register(
            "network_sent_bytes",
            "Bytes to peers, of all protocols",
            ConstCounter::new(sent),
        );
        online.cluster.sample(&mut registry);
    }

    let mut text = String::new();
    encode_registry(&mut text, &registry).expect("a string takes any text");
    text
}
