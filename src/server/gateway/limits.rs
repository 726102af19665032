//! Limits on the number and duration of requests.
//!
//! A request takes a slot when it has to wait or its response is large. So small stored files are
//! served even while slow clients hold all slots.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::{IpAddr, Ipv6Addr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{body::Body, http::HeaderMap, response::Response};
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Sleep;

use ipfs_kit_config::gateway::GatewayOptions;

use super::error::{GatewayError, Result};

/// Largest response that needs no slot: it fits the socket's buffer.
const SMALL_BYTES: u64 = 64 * 1024;

/// The request slots and timeouts of one gateway.
pub(crate) struct Limits {
    max_requests: usize,
    /// How long a request may take until its response begins.
    head_timeout: Duration,
    max_duration: Option<Duration>,
    /// Slots in use; changed under the lock of `by_client`.
    pub in_use: Gauge,
    by_client: Mutex<HashMap<IpAddr, usize>>,
}

/// Whether a client is on this machine or in a private network, where a reverse proxy would be.
pub(crate) fn is_nearby(client: IpAddr) -> bool {
    match client.to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// The address that a request is counted against. Each nearby proxy appends its client to
/// `X-Forwarded-For`; entries before the last public address come from the visitor and are not
/// trusted.
pub(super) fn visitor(mut client: IpAddr, headers: &HeaderMap) -> IpAddr {
    let lists = headers.get_all("x-forwarded-for").into_iter().rev();
    for hop in lists.flat_map(|list| list.as_bytes().rsplit(|byte| *byte == b',')) {
        let hop = std::str::from_utf8(hop).unwrap_or_default().trim();
        match hop
            .parse::<IpAddr>()
            .or_else(|_| hop.parse().map(|address: SocketAddr| address.ip()))
        {
            Ok(address) if is_nearby(client) => client = address,
            _ => break,
        }
    }
    client
}

impl Limits {
    pub(super) fn new(options: &GatewayOptions) -> Arc<Self> {
        let GatewayOptions {
            max_requests,
            max_duration,
            timeout,
            ..
        } = *options;

        // Longer than the wait for one block, whose error says what was tried.
        let head_timeout = 3 * timeout;
        Arc::new(Limits {
            max_requests,
            head_timeout,
            max_duration,
            in_use: Gauge::default(),
            by_client: Mutex::default(),
        })
    }

    /// Runs `respond` within the limits. A large response holds its slot until it has been sent.
    pub(super) async fn run(
        self: &Arc<Self>,
        client: IpAddr,
        mut respond: Pin<&mut impl Future<Output = Result<Response>>>,
    ) -> Result<Response> {
        let (slot, response) = match futures::poll!(respond.as_mut()) {
            Poll::Ready(response) => (None, response?),
            Poll::Pending => {
                let slot = self.acquire(client)?;
                let limit = self.head_timeout;
                let timed_out = |_| GatewayError::Timeout {
                    what: "finding the content".into(),
                    limit,
                };
                let response = tokio::time::timeout(limit, respond)
                    .await
                    .map_err(timed_out)??;
                (Some(slot), response)
            }
        };

        let max_size = response.body().size_hint().upper();
        if max_size.is_some_and(|bytes| bytes <= SMALL_BYTES) {
            return Ok(response);
        }

        let slot = Arc::new(match slot {
            Some(slot) => slot,
            None => self.acquire(client)?,
        });
        let deadline = self
            .max_duration
            .map(|limit| Box::pin(tokio::time::sleep(limit)));
        Ok(response.map(|body| {
            Body::new(LimitedBody {
                body,
                slot,
                deadline,
                failure: None,
            })
        }))
    }

    /// Takes a slot for `client`. A public client may hold a quarter of all slots.
    fn acquire(self: &Arc<Self>, client: IpAddr) -> Result<Slot> {
        let share = if is_nearby(client) {
            self.max_requests
        } else {
            self.max_requests.div_ceil(4)
        };
        let client = match client.to_canonical() {
            // One client has a whole /64.
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
            ip => ip,
        };

        let mut by_client = self.by_client();
        if self.in_use.get() >= self.max_requests as i64
            || by_client.get(&client).is_some_and(|count| *count >= share)
        {
            return Err(GatewayError::Busy);
        }

        *by_client.entry(client).or_default() += 1;
        self.in_use.inc();
        Ok(Slot {
            limits: self.clone(),
            client,
        })
    }

    fn by_client(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.by_client.lock()
    }
}

/// One of the `gateway.max_requests` slots, released on drop.
struct Slot {
    limits: Arc<Limits>,
    client: IpAddr,
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.limits.by_client().entry(self.client) {
            self.limits.in_use.dec();
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Keeps the slot until the piece is written: the server drops a body as soon as it has buffered
/// the last piece.
struct HeldPiece {
    piece: Bytes,
    _slot: Arc<Slot>,
}

impl AsRef<[u8]> for HeldPiece {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

/// A response body that holds a slot, and fails after `gateway.max_duration`.
struct LimitedBody {
    body: Body,
    slot: Arc<Slot>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// The error to return from the next poll.
    failure: Option<axum::Error>,
}

impl HttpBody for LimitedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self
            .deadline
            .as_mut()
            .is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready())
        {
            self.failure = Some(axum::Error::new(
                "the response took longer than `gateway.max_duration`",
            ));
        }
        if let Some(error) = self.failure.take() {
            debug!(%error, "aborted a gateway response");
            return Poll::Ready(Some(Err(error)));
        }

        match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Ok(frame)) => {
                let hold = |piece| {
                    Bytes::from_owner(HeldPiece {
                        piece,
                        _slot: self.slot.clone(),
                    })
                };
                Poll::Ready(Some(Ok(frame.map_data(hold))))
            }
            // The server discards its buffer at an error, so yield once to let it flush.
            Some(Err(error)) => {
                self.failure = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            None => Poll::Ready(None),
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_client_gets_a_quarter_of_the_slots() {
        let limits = Arc::new(Limits {
            max_requests: 8,
            head_timeout: Duration::ZERO,
            max_duration: None,
            in_use: Gauge::default(),
            by_client: Mutex::default(),
        });
        let all = |client: &str| {
            Vec::from_iter(std::iter::from_fn(|| {
                limits.acquire(client.parse().unwrap()).ok()
            }))
        };

        let held = [
            "2001:db8::1",
            "2001:db8::2",
            "192.0.2.1",
            "::ffff:192.0.2.1",
            "10.0.0.1",
            "::1",
        ]
        .map(all);
        assert_eq!(held.each_ref().map(Vec::len), [2, 0, 2, 0, 4, 0]);

        drop(held);
        assert_eq!((limits.in_use.get(), limits.by_client().len()), (0, 0));
    }
}
