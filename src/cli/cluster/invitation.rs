//! The command with which a node joins, as `cluster token create` shows it.

use ipfs_kit_base::Role;
use ipfs_kit_client::Client;

/// The most addresses in the command. A machine may have many, and only some may be reachable.
const MAX_ADDRESSES: usize = 3;

/// The command for joining through the daemon of `client`, below a line that says where to run it.
pub(super) async fn text(role: Role, token: &str, client: &Client) -> String {
    let all = client.id().await.map(|id| id.addresses).unwrap_or_default();
    let is_local = |address: &String| {
        ["/ip4/127.", "/ip6/::1/", "/ip6/fe80"]
            .iter()
            .any(|prefix| address.starts_with(prefix))
    };
    let (local, reachable): (Vec<_>, Vec<_>) = all.into_iter().partition(is_local);
    let (place, addresses) = if reachable.is_empty() && !local.is_empty() {
        (
            "with another `--repo`; other machines cannot reach this master",
            local,
        )
    } else {
        (
            "on another machine, or here with another `--repo`",
            reachable,
        )
    };

    let mut shown: Vec<String> = addresses
        .iter()
        .filter_map(|text| host_and_port(text))
        .collect();
    if shown.is_empty() {
        shown.push(addresses.first().map_or("ADDR", String::as_str).to_owned());
    }
    let flags: String = shown
        .iter()
        .take(MAX_ADDRESSES)
        .map(|address| format!(" --bootstrap {address}"))
        .collect();
    format!("to join, run this {place}:\n  ipfs-kit {role}{flags} --token {token}")
}

/// The short form of a plain TCP address. IPv6 keeps the long one, whose characters are safe in a
/// shell.
fn host_and_port(address: &str) -> Option<String> {
    match address.split('/').collect::<Vec<_>>()[..] {
        ["", "ip6", host, "tcp", port, "p2p", _] => Some(format!("/ip6/{host}/tcp/{port}")),
        ["", _, host, "tcp", port, "p2p", _] => Some(format!("{host}:{port}")),
        _ => None,
    }
}
