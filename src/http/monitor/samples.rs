//! The metrics of the process, its disk and its cluster, which are read at each scrape.

use prometheus_client::{
    encoding::text::encode_registry,
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

use crate::{
    http::{rest::process, serving::Serving},
    net::Traffic,
    node::Node,
};

/// OpenMetrics text without its last line.
pub(super) fn text(node: &Node, serving: Option<&Serving>, is_ready: bool) -> String {
    let gauge = |value: u64| ConstGauge::new(value as i64);
    let mut all = Registry::default();
    all.register(
        "process_cpu_seconds",
        "Processor time",
        ConstCounter::new(process::cpu_seconds()),
    );
    if let Some(bytes) = crate::base::platform::resident_bytes() {
        all.register(
            "process_resident_memory_bytes",
            "Resident memory",
            gauge(bytes),
        );
    }
    let own = all.sub_registry_with_prefix("ipfs_kit");
    own.register(
        "ready",
        "Whether /ready answers 200",
        gauge(is_ready.into()),
    );
    if let Ok(bytes) = node.repo().free_bytes() {
        own.register(
            "disk_free_bytes",
            "Free space on the repo's disk",
            gauge(bytes),
        );
    }
    if let Some(serving) = serving {
        own.register(
            "uptime_seconds",
            "Time since the daemon's start",
            gauge(serving.uptime().as_secs()),
        );
        serving.operations.register(own);
    }
    if let Ok(online) = node.online() {
        let [received, sent] = online.net.bandwidth().bytes(&Traffic::All);
        own.register(
            "network_received_bytes",
            "Bytes from peers, of all protocols",
            ConstCounter::new(received),
        );
        own.register(
            "network_sent_bytes",
            "Bytes to peers, of all protocols",
            ConstCounter::new(sent),
        );
        online.cluster.sample(&mut all);
    }
    let mut text = String::new();
    encode_registry(&mut text, &all).expect("a string takes any text");
    text
}
