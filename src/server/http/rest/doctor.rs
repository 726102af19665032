//! `/api/v2/doctor`: diagnoses the node's connectivity, configuration and cluster, and suggests
//! remedies.

use std::time::Duration;

use axum::{Json, extract::State};
use futures::{future::join_all, join};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Multiaddr, deny::ListFile, time, units::plural};
use ipfs_kit_cluster::model::ClusterError;
use ipfs_kit_ipfs::routing::http::Service;
use ipfs_kit_net::{PortMapping, Reachability};
use ipfs_kit_node::{Node, Online};

use super::public_hosts;
use crate::http::{HttpError, access::ScannerFault};

/// How long to wait for the status of the cluster.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of `doctor`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DoctorReply {
    /// Whether nothing needs a change
    pub healthy: bool,
    /// The result of each check
    pub findings: Vec<Finding>,
}

/// One finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// `peers`, `dht`, `reachability`, `peering`, `autoconf`, `bootstrap`, `router`, `gateway`, `denylist`, `tier`,
    /// `scanner`, `cluster`, `privacy` or `handler`
    pub about: String,
    /// Whether the check passed
    pub ok: bool,
    /// The result of the check
    pub found: String,
    /// The remedy; null when none is needed
    pub advice: Option<String>,
}

pub(super) fn finding(about: &str, found: impl Into<String>, advice: Option<String>) -> Finding {
    Finding {
        about: about.into(),
        ok: advice.is_none(),
        found: found.into(),
        advice,
    }
}

/// As [`doctor`], and also examines the scanner of the API that is asked.
pub(super) async fn with_scanner(
    node: State<Node>,
    ScannerFault(fault): ScannerFault,
) -> Result<Json<DoctorReply>, HttpError> {
    let mut reply = doctor(node).await?;
    if let Some(fault) = fault {
        let found = format!("Uploads without `admin` are refused, because {fault}.");
        let advice = "Install the program, or correct `api.scanner` and restart the daemon.";
        reply
            .findings
            .push(finding("scanner", found, Some(advice.into())));
        reply.healthy = false;
    }
    Ok(reply)
}

/// Examines the node's connections.
pub async fn doctor(State(node): State<Node>) -> Result<Json<DoctorReply>, HttpError> {
    let online = node.online()?;
    let net = &online.net;
    let reachability = net.peers().reachability();
    let mut findings = vec![
        peers(net.peers().connected().len(), reachability.is_public),
        dht(net.dht().routing_table_size()),
        check_reachability(&reachability, &net.peers().listen_addrs()),
    ];

    let disconnected = net
        .discovery()
        .peering()
        .into_iter()
        .filter(|(peer, _)| !net.peers().is_connected(peer));
    findings.extend(disconnected.map(|(peer, addresses)| {
        let address = addresses
            .first()
            .map(ToString::to_string)
            .unwrap_or_default();
        let advice = format!(
            "Run `ipfs-kit swarm connect {address}/p2p/{peer}` to retry now and see the error."
        );
        finding(
            "peering",
            format!("The peer {peer} is not connected."),
            Some(advice),
        )
    }));

    // The document may replace the bootstrap peers and the routers, so it is read first.
    findings.extend(public_hosts::check_autoconf(&node).await);
    let services = online.exchange.http().services();
    let checks = services
        .into_iter()
        .map(|service| check_service(online, service));
    let (bootstrap, services) = join!(public_hosts::check_bootstrap(online), join_all(checks));
    findings.extend(bootstrap.into_iter().chain(services));

    findings.extend(node.deny_list().files().iter().map(deny_list));
    findings.extend(check_cluster(&node, online).await);
    findings.extend(super::privacy::findings(&online.cluster));
    findings.extend(super::tier::findings(&node));
    findings.extend(
        node.handler_notes()
            .await
            .into_iter()
            .map(|note| finding("handler", note.found, note.advice)),
    );

    Ok(Json(DoctorReply {
        healthy: findings.iter().all(|finding| finding.ok),
        findings,
    }))
}

/// A finding for each warning of `cluster status`, so that the two agree on what is healthy.
async fn check_cluster(node: &Node, online: &Online) -> Vec<Finding> {
    let no_leader = |advice: String| {
        let found = "This member cannot reach the leader of its cluster.";
        vec![finding("cluster", found, Some(advice))]
    };
    if let Some(problem) = online.cluster.stranding() {
        return no_leader(format!("The cause: {problem}."));
    }
    if matches!(online.cluster.check_member(), Err(ClusterError::NotMember)) {
        return Vec::new();
    }

    let status = Box::pin(super::cluster::status(State(node.clone())));
    let warnings = match tokio::time::timeout(CLUSTER_TIMEOUT, status).await {
        Ok(Ok(Json(status))) => status.warnings,
        Ok(Err(error)) => return no_leader(format!("The cause: {error}.")),
        Err(_) => return no_leader("Check that a majority of the masters is running.".into()),
    };

    let advice = "See `ipfs-kit cluster status` and `ipfs-kit cluster alerts`.";
    warnings
        .into_iter()
        .map(|warning| format!("The cluster has a warning: {warning}."))
        .map(|found| finding("cluster", found, Some(advice.into())))
        .collect()
}

/// Probes an HTTP router or gateway.
async fn check_service(online: &Online, service: Service) -> Finding {
    let kind = service.kind.to_string();
    let url = service.endpoint.origin();
    let id = service.endpoint.id();

    if let Some(until_ms) = online.routing.score(&id).banned_until_ms {
        let left = time::span(until_ms.saturating_sub(time::unix_ms()));
        let advice = format!(
            "Serving invalid data causes a ban. Once it is fixed, run `ipfs-kit swarm unban {id}`."
        );
        return finding(
            &kind,
            format!("The {kind} {url} is banned for {left}."),
            Some(advice),
        );
    }

    match online.exchange.http().probe(&service).await {
        Ok(latency) => finding(
            &kind,
            format!("The {kind} {url} answers in {} ms.", latency.as_millis()),
            None,
        ),
        Err(failure) => {
            let advice = format!(
                "The node works without it. If it is gone for good, set `retrieval.{kind}s` to \
                 others, or to none."
            );
            finding(
                &kind,
                format!("The {kind} {url} fails: {failure}."),
                Some(advice),
            )
        }
    }
}

fn deny_list(file: &ListFile) -> Finding {
    let unread = file
        .error
        .as_ref()
        .map(|error| format!("Its last change is not in force: {error}."));
    let advice = unread.or_else(|| Some(format!("Correct {}.", file.faults()?)));

    finding(
        "denylist",
        format!(
            "The deny list {} has {}.",
            file.path.display(),
            plural(file.rules(), "rule")
        ),
        advice,
    )
}

fn peers(connected: usize, is_public: bool) -> Finding {
    let advice = if is_public {
        "Check that this machine can reach the internet, and that the peers in \
         `ipfs-kit bootstrap ls` are running."
    } else {
        "Start another node in this network, or run `ipfs-kit swarm connect ADDRESS`. To use the public \
         IPFS network, start the daemon with `--profile public`."
    };

    match connected {
        0 => finding("peers", "No peer is connected.", Some(advice.into())),
        1 => finding("peers", "One peer is connected.", None),
        more => finding("peers", format!("{more} peers are connected."), None),
    }
}

fn dht(servers: usize) -> Finding {
    match servers {
        0 => {
            let advice = "The routing table fills automatically once a DHT server is connected.";
            finding(
                "dht",
                "No DHT server is known, so content is found at connected peers only.",
                Some(advice.into()),
            )
        }
        1 => finding("dht", "One DHT server is known.", None),
        more => finding("dht", format!("{more} DHT servers are known."), None),
    }
}

/// The port and the local address that a router has to forward.
fn ports_to_forward(listen: &[Multiaddr]) -> String {
    use libp2p::multiaddr::Protocol;
    let forward = |address: &Multiaddr| {
        let mut ip = None;
        let mut port = None;
        for part in address.iter() {
            match part {
                Protocol::Ip4(found) if !found.is_loopback() => ip = Some(found),
                Protocol::Tcp(found) => port = Some(format!("TCP port {found}")),
                Protocol::Udp(found) => port = Some(format!("UDP port {found}")),
                Protocol::P2pCircuit => return None,
                _ => {}
            }
        }
        Some(format!("{} to {}", port?, ip?))
    };

    let mut all: Vec<_> = listen.iter().filter_map(forward).collect();
    all.dedup();
    if all.is_empty() {
        "the ports of the swarm to this machine".into()
    } else {
        all.join(" and ")
    }
}

fn check_reachability(reachability: &Reachability, listen: &[Multiaddr]) -> Finding {
    let about = "reachability";
    if !reachability.is_public {
        let text = "This node stays in the local network (`network.profile` is local): only \
            local peers and the members of its cluster can reach it.";
        return finding(about, text, None);
    }

    if let Some(address) = reachability.reachable.first() {
        let text = if reachability.had_unsolicited_inbound {
            format!("Every peer can reach this node, at {address}.")
        } else {
            format!(
                "Peers that this node has dialled reach it at {address}. No other peer has \
                 connected yet, so it also uses relays."
            )
        };
        return finding(about, text, None);
    }

    let forward = ports_to_forward(listen);
    let advice = match &reachability.port_mapping {
        PortMapping::Open(address) => format!(
            "The router has opened {address}, but no peer got through. Make this machine's \
             firewall allow {forward}."
        ),
        PortMapping::NotPublic => format!(
            "The router has no public address: it is behind another router, or the provider's NAT. \
             Forward {forward} on both, use IPv6, or ask the provider for a public address."
        ),
        PortMapping::NoRouter | PortMapping::Unknown => {
            format!("Switch on UPnP on the router, or forward {forward}.")
        }
    };
    if reachability.relays.is_empty() {
        let text = if reachability.unreachable.is_empty() {
            "It is not known yet whether others can reach this node: no connected peer has tested \
             it."
        } else {
            "No other peer can reach this node, and it has no relay yet."
        };
        return finding(about, text, Some(advice));
    }

    let tries = reachability.punched + reachability.not_punched;
    let direct = match tries {
        0 => String::new(),
        _ => format!(
            " {} of {tries} such connections became direct.",
            reachability.punched
        ),
    };
    let text = format!(
        "Others reach this node through {} only.{direct}",
        plural(reachability.relays.len(), "relay")
    );
    finding(
        about,
        text,
        Some(format!("This works, but is slower at first. {advice}")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_fits_what_the_router_said() {
        let listen: Vec<Multiaddr> = [
            "/ip4/127.0.0.1/tcp/4001",
            "/ip4/192.168.1.5/tcp/4001",
            "/ip4/192.168.1.5/udp/4001/quic-v1",
        ]
        .map(|text| text.parse().unwrap())
        .into();
        let mut found = Reachability::default();
        assert!(check_reachability(&found, &listen).ok);

        found.is_public = true;
        found.unreachable = listen.clone();
        found.port_mapping = PortMapping::NoRouter;
        let forward = "TCP port 4001 to 192.168.1.5 and UDP port 4001 to 192.168.1.5";
        assert!(
            !ports_to_forward(&["/ip4/198.51.100.1/tcp/4001/p2p-circuit".parse().unwrap()])
                .contains("4001")
        );
        assert_eq!(
            check_reachability(&found, &listen).advice.unwrap(),
            format!("Switch on UPnP on the router, or forward {forward}.")
        );

        found.port_mapping = PortMapping::NotPublic;
        assert!(
            check_reachability(&found, &listen)
                .advice
                .unwrap()
                .contains("IPv6")
        );

        found.relays.push(ipfs_kit_base::PeerId::random());
        found.punched = 3;
        found.not_punched = 1;
        assert!(check_reachability(&found, &listen).found.contains("3 of 4"));

        found.reachable = listen.clone();
        assert!(check_reachability(&found, &listen).ok);
    }
}
