//! Answers one request. An address that this node cannot test is refused rather than reported as
//! unreachable, which would make its owner withdraw it.

use std::{io, net::IpAddr};

use futures::{
    AsyncRead, AsyncWrite, FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered,
};

use ipfs_kit_base::{Multiaddr, OrderBy, PeerId};

use super::wire::{self, v1, v2};
use crate::address;

/// The maximum number of addresses that are read from a request.
const MAX_ADDRESSES: usize = 50;
/// The maximum number of addresses that version 1 dials.
const MAX_DIALS: usize = 8;
/// The bytes that a client must send before an IP address other than its own is dialled. This
/// exceeds what a handshake sends there, which prevents amplification.
const DIAL_DATA_BYTES: usize = 30_000;

/// How a dial has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Reached,
    Unreachable,
    NonceNotDelivered,
}

/// Tests addresses.
pub(super) trait Prober: Sync {
    /// Whether a failed dial would be the fault of the address.
    fn can_dial(&self, address: &Multiaddr) -> bool;
    /// Opens a connection of its own, and delivers the nonce on it.
    fn dial(&self, peer: PeerId, address: Multiaddr, nonce: Option<u64>) -> BoxFuture<'_, Outcome>;
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub(super) struct Client {
    pub(super) peer: PeerId,
    /// The remote IP address of the client's connection; `None` if the client is refused.
    pub(super) ip: Option<IpAddr>,
}

/// The valid addresses with their indexes.
fn addresses(encoded: Vec<Vec<u8>>) -> Vec<(u32, Multiaddr)> {
    let decode =
        |(index, bytes): (u32, Vec<u8>)| Some((index, address::split(&bytes.try_into().ok()?).0));
    (0..)
        .zip(encoded)
        .take(MAX_ADDRESSES)
        .filter_map(decode)
        .collect()
}

/// Version 2: tests the first address that this node can dial.
pub(super) async fn answer_v2(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client: Client,
    prober: &dyn Prober,
) -> io::Result<()> {
    let request = wire::read::<v2::Message>(io)
        .await?
        .request
        .ok_or(io::ErrorKind::InvalidData)?;

    let response = Some(test_first(io, client, request, prober).await?);
    let message = v2::Message {
        response,
        ..Default::default()
    };
    wire::write(io, &message).await
}

/// Runs the test for a request of version 2, and returns its result.
async fn test_first(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client: Client,
    request: v2::DialRequest,
    prober: &dyn Prober,
) -> io::Result<v2::DialResponse> {
    let refusal = |status| v2::DialResponse {
        status,
        ..Default::default()
    };
    if client.ip.is_none() {
        return Ok(refusal(v2::E_REQUEST_REJECTED));
    }
    let chosen = addresses(request.addrs)
        .into_iter()
        .find(|(_, address)| prober.can_dial(address));
    let Some((addr_idx, address)) = chosen else {
        return Ok(refusal(v2::E_DIAL_REFUSED));
    };

    if address::ip(&address) != client.ip {
        receive_dial_data(io, addr_idx).await?;
    }

    let dial_status = match prober.dial(client.peer, address, Some(request.nonce)).await {
        Outcome::Reached => v2::OK,
        Outcome::Unreachable => v2::E_DIAL_ERROR,
        Outcome::NonceNotDelivered => v2::E_DIAL_BACK_ERROR,
    };
    Ok(v2::DialResponse {
        status: v2::OK,
        addr_idx,
        dial_status,
    })
}

async fn receive_dial_data(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    addr_idx: u32,
) -> io::Result<()> {
    let data_request = Some(v2::DialDataRequest {
        addr_idx,
        num_bytes: DIAL_DATA_BYTES as u64,
    });
    wire::write(
        io,
        &v2::Message {
            data_request,
            ..Default::default()
        },
    )
    .await?;

    let mut received = 0;
    while received < DIAL_DATA_BYTES {
        let part = wire::read::<v2::Message>(io)
            .await?
            .data_response
            .filter(|part| !part.data.is_empty());
        received += part.ok_or(io::ErrorKind::InvalidData)?.data.len();
    }
    Ok(())
}

/// Version 1: tests whether any port of the client is reached. Only the IP address of its
/// connection is dialled.
pub(super) async fn answer_v1(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client: Client,
    prober: &dyn Prober,
) -> io::Result<()> {
    let info = wire::read::<v1::Message>(io)
        .await?
        .dial
        .and_then(|dial| dial.peer);

    let (status, addr) = match (
        info.filter(|info| info.id == client.peer.to_bytes()),
        client.ip,
    ) {
        (None, _) => (v1::E_BAD_REQUEST, Vec::new()),
        (_, None) => (v1::E_DIAL_REFUSED, Vec::new()),
        (Some(info), Some(ip)) => dial_any(client.peer, ip, info.addrs, prober).await,
    };

    let response = Some(v1::DialResponse {
        status: Some(status),
        addr,
    });
    wire::write(
        io,
        &v1::Message {
            kind: Some(v1::DIAL_RESPONSE),
            dial: None,
            response,
        },
    )
    .await
}

/// Dials the ports of the `encoded` addresses at `ip`. Returns the version 1 status, and the
/// address that was reached.
async fn dial_any(
    peer: PeerId,
    ip: IpAddr,
    encoded: Vec<Vec<u8>>,
    prober: &dyn Prober,
) -> (i32, Vec<u8>) {
    let mut candidates = addresses(encoded);
    let mut chosen = Vec::new();
    let mut dials = FuturesUnordered::new();
    candidates.order_by_key(|(_, address)| address::ip(address) != Some(ip));
    for address in candidates
        .iter()
        .filter_map(|(_, address)| address.replace(0, |_| Some(ip.into())))
    {
        if chosen.len() < MAX_DIALS && !chosen.contains(&address) && prober.can_dial(&address) {
            chosen.push(address.clone());
            dials.push(
                prober
                    .dial(peer, address.clone(), None)
                    .map(move |outcome| (outcome, address))
                    .boxed(),
            );
        }
    }

    while let Some((outcome, address)) = dials.next().await {
        if outcome == Outcome::Reached {
            return (v1::OK, address.to_vec());
        }
    }

    let status = if chosen.is_empty() {
        v1::E_DIAL_REFUSED
    } else {
        v1::E_DIAL_ERROR
    };
    (status, Vec::new())
}
