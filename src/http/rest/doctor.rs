//! `/api/v1/doctor`: says in words how well the node is connected, and what to change.

use axum::{Json, extract::State};
use futures::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    base::{Multiaddr, time},
    deny::ListFile,
    http::HttpError,
    net::{PortMapping, Reachability},
    node::{Node, Online},
    routing::http::Service,
};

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
    /// `peers`, `dht`, `reachability`, `peering`, `router`, `gateway`, `denylist`, `tier`,
    /// `cluster`, `privacy` or `handler`
    pub about: String,
    /// Whether it is as it should be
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

/// Examines the node's connections.
pub async fn doctor(State(node): State<Node>) -> Result<Json<DoctorReply>, HttpError> {
    let online = node.online()?;
    let net = &online.net;
    let reachability = net.peers().reachability();
    let mut findings = vec![
        peers(net.peers().connected().len(), reachability.is_public),
        dht(net.dht().routing_table_size()),
        reached(&reachability, &net.peers().listen_addrs()),
    ];
    let away = net
        .discovery()
        .peering()
        .into_iter()
        .filter(|(peer, _)| !net.peers().is_connected(peer));
    findings.extend(away.map(|(peer, addresses)| {
        let address = addresses
            .first()
            .map(ToString::to_string)
            .unwrap_or_default();
        let advice = format!(
            "'ipfs-kit connect {address}/p2p/{peer}' tries at once, and says why it fails."
        );
        finding(
            "peering",
            format!("The peer {peer} is not connected."),
            Some(advice),
        )
    }));
    findings.extend(
        join_all(
            online
                .exchange
                .http()
                .services()
                .into_iter()
                .map(|one| service(online, one)),
        )
        .await,
    );
    findings.extend(node.deny_list().files().iter().map(deny_list));
    findings.extend(online.cluster.stranding().map(|problem| {
        finding(
            "cluster",
            "This member reaches no leader of its cluster.",
            Some(format!("The cause: {problem}.")),
        )
    }));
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

async fn service(online: &Online, service: Service) -> Finding {
    let kind = service.kind.to_string();
    let url = service.endpoint.origin();
    let id = service.endpoint.id();
    if let Some(until_ms) = online.routing.score(&id).banned_until_ms {
        let left = time::span(until_ms.saturating_sub(time::unix_ms()));
        let advice =
            format!("Wrong bytes lead to a ban. When it is repaired: ipfs-kit swarm unban {id}");
        return finding(
            &kind,
            format!("The {kind} {url} is banned for {left}."),
            Some(advice),
        );
    }
    match online.exchange.http().probe(&service).await {
        Ok(taken) => finding(
            &kind,
            format!("The {kind} {url} answers in {} ms.", taken.as_millis()),
            None,
        ),
        Err(failure) => {
            let advice = format!(
                "The node works without it. If it is gone, set retrieval.{kind}s to others, or to none."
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
            "The deny list {} has {} rule(s).",
            file.path.display(),
            file.rules()
        ),
        advice,
    )
}

fn peers(connected: usize, is_public: bool) -> Finding {
    let advice = if is_public {
        "Check that this machine reaches the internet, and that 'ipfs-kit bootstrap list' names peers that run."
    } else {
        "Start another node in this network, or connect to one: ipfs-kit connect ADDRESS. For the public IPFS network start \
         the daemon with --profile public."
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
            let advice = "It fills by itself once a DHT server is connected.";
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
fn to_forward(listen: &[Multiaddr]) -> String {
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

fn reached(found: &Reachability, listen: &[Multiaddr]) -> Finding {
    let about = "reachability";
    if !found.is_public {
        let text = "This node stays in the local network (network.profile is local): only peers there reach it, and the \
                    members of a cluster that it belongs to.";
        return finding(about, text, None);
    }
    if let Some(address) = found.reachable.first() {
        let text = match found.had_unsolicited_inbound {
            true => format!("Every peer can reach this node, at {address}."),
            false => format!(
                "Peers that this node has dialled reach it at {address}. No other has connected yet, so it uses relays too."
            ),
        };
        return finding(about, text, None);
    }
    let forward = to_forward(listen);
    let advice = match &found.port_mapping {
        PortMapping::Open(address) => format!(
            "The router has opened {address}, but no peer got through: let a firewall on this machine pass {forward}."
        ),
        PortMapping::NotPublic => format!(
            "The router has no public address itself: another router, or the provider's, is before it. Forward {forward} on both, \
             use IPv6, or ask the provider for a public address."
        ),
        PortMapping::NoRouter | PortMapping::Unknown => {
            format!("Switch on UPnP on the router, or forward {forward}.")
        }
    };
    if found.relays.is_empty() {
        let text = if found.unreachable.is_empty() {
            "It is not known yet whether others can reach this node: no connected peer has tested it."
        } else {
            "No other peer can reach this node, and no relay passes on connections yet."
        };
        return finding(about, text, Some(advice));
    }
    let tries = found.punched + found.not_punched;
    let direct = match tries {
        0 => String::new(),
        _ => format!(
            " {} of {tries} such connections became direct.",
            found.punched
        ),
    };
    let text = format!(
        "Others reach this node through {} relay(s) only.{direct}",
        found.relays.len()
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
        assert!(reached(&found, &listen).ok);
        found.is_public = true;
        found.unreachable = listen.clone();
        found.port_mapping = PortMapping::NoRouter;
        let forward = "TCP port 4001 to 192.168.1.5 and UDP port 4001 to 192.168.1.5";
        assert!(
            !to_forward(&["/ip4/198.51.100.1/tcp/4001/p2p-circuit".parse().unwrap()])
                .contains("4001")
        );
        assert_eq!(
            reached(&found, &listen).advice.unwrap(),
            format!("Switch on UPnP on the router, or forward {forward}.")
        );
        found.port_mapping = PortMapping::NotPublic;
        assert!(reached(&found, &listen).advice.unwrap().contains("IPv6"));
        found.relays.push(crate::base::PeerId::random());
        (found.punched, found.not_punched) = (3, 1);
        assert!(reached(&found, &listen).found.contains("3 of 4"));
        found.reachable = listen.clone();
        assert!(reached(&found, &listen).ok);
    }
}
