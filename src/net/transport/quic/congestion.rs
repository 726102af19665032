//! Congestion control: the larger window of Cubic and of the Reno that go-libp2p uses.
//!
//! Cubic refills a wide path soon after a loss. Where packets are lost at random, as on radio
//! links, the window stays small, and there Cubic widens it by half a packet in a round trip, Reno
//! by a whole one.

use std::{any::Any, sync::Arc, time::Instant};

use quinn::congestion::{
    Controller, ControllerFactory, Cubic, CubicConfig, NewReno, NewRenoConfig,
};
use quinn_proto::RttEstimator;

/// 32 packets, as go-libp2p sends.
const INITIAL_WINDOW_BYTES: u64 = 32 * 1200;
/// The share of its window that Reno keeps after a loss: that of Cubic, and of go-libp2p.
const KEPT_AFTER_LOSS: f32 = 0.7;

/// Makes the controller of each connection.
pub(super) struct CubicOrRenoFactory;

impl ControllerFactory for CubicOrRenoFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let mut cubic = CubicConfig::default();
        let mut reno = NewRenoConfig::default();
        cubic.initial_window(INITIAL_WINDOW_BYTES);
        reno.initial_window(INITIAL_WINDOW_BYTES)
            .loss_reduction_factor(KEPT_AFTER_LOSS);

        Box::new(CubicOrReno {
            cubic: Cubic::new(cubic.into(), now, mtu),
            reno: NewReno::new(reno.into(), now, mtu),
        })
    }
}

#[derive(Clone)]
struct CubicOrReno {
    cubic: Cubic,
    reno: NewReno,
}

impl Controller for CubicOrReno {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
        self.reno.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        persistent: bool,
        lost_bytes: u64,
    ) {
        self.cubic
            .on_congestion_event(now, sent, persistent, lost_bytes);
        self.reno
            .on_congestion_event(now, sent, persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
        self.reno.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(self.reno.window())
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        INITIAL_WINDOW_BYTES
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ipfs_kit_base::time;

    use super::*;

    #[test]
    fn a_loss_narrows_both_windows() {
        let start = time::now();
        let mut controller = Arc::new(CubicOrRenoFactory).build(start, 1200);
        let [first, second] = [1, 2].map(|seconds| start + Duration::from_secs(seconds));

        controller.on_congestion_event(first, first, false, 1200);
        assert_eq!(controller.window(), INITIAL_WINDOW_BYTES * 7 / 10);

        controller.on_congestion_event(second, second, true, 1200);
        assert_eq!(controller.window(), 2 * 1200, "after persistent congestion");
    }
}
