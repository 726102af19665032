//! The network below `Net`: connections of streams, over links with a rate, a queue and a delay.
//!
//! As with TCP, nothing is lost or reordered, and a sender of much data keeps the router's queue
//! full, so that every other packet waits behind it. This file moves packets, `connection.rs` has
//! the streams, and `transport.rs` gives them to libp2p.

mod connection;
mod transport;

use std::{
    collections::BTreeMap,
    io,
    sync::{Mutex, MutexGuard},
    thread,
    time::Duration,
};

use connection::{Connection, End, EndId, Frame};
use transport::Listener;
pub use transport::{Interface, address};

use crate::kernel::{Alarm, now};

/// A connection fails when one direction has been cut for this long, as the product's do.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Packets arrive at multiples of this, so that those of one message arrive together.
const TICK_NS: u64 = 250_000;
const HEADER_BYTES: usize = 50;

static ALARM: Alarm = Alarm::new();
static NETWORK: Mutex<Network> = Mutex::new(Network {
    hosts: Vec::new(),
    cuts: BTreeMap::new(),
    connections: BTreeMap::new(),
    events: BTreeMap::new(),
    last_id: 0,
});

/// A machine's link to the network, alike in both directions.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub bytes_per_second: u64,
    /// How long a packet waits in the router's queue when that is full.
    pub queue: Duration,
    /// A packet between two machines has the delays of both.
    pub delay: Duration,
}

impl Link {
    pub const LAN: Link = Link {
        bytes_per_second: 125_000_000,
        queue: Duration::from_millis(2),
        delay: Duration::from_micros(100),
    };

    fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_second)
    }
}

struct Host {
    link: Link,
    /// When the queues of the two directions will be empty.
    upload_ends: Duration,
    download_ends: Duration,
    listener: Option<Listener>,
}

enum Event {
    Arrive(EndId, Vec<Frame>),
    /// The queues have room again for this end's frames.
    Send(EndId),
    /// Fails the connections between two hosts, if they are still cut.
    TimeOut(usize, usize),
}

pub struct Network {
    hosts: Vec<Host>,
    /// Since when packets from one host do not reach another, and how many faults cause that.
    cuts: BTreeMap<(usize, usize), (Duration, usize)>,
    connections: BTreeMap<u64, Connection>,
    events: BTreeMap<(Duration, u64), Event>,
    last_id: u64,
}

pub fn network() -> MutexGuard<'static, Network> {
    NETWORK.lock().unwrap()
}

/// Starts the thread that delivers packets.
pub fn start() {
    thread::spawn(|| {
        loop {
            let next = network().run_due_events();
            ALARM.sleep_until(next);
        }
    });
}

/// Does what a machine does when its process ends: it resets the connections and refuses new ones.
pub fn close_sockets(host: usize) {
    let mut network = network();
    let listener = network.hosts[host].listener.take();
    for end in network.ends(|from, _| from == host) {
        network.abort(end);
    }

    // The connections in the listener's queue lock the network when they are dropped.
    drop(network);
    drop(listener);
}

impl Network {
    /// Adds a machine, and returns its number.
    pub fn add_host(&mut self, link: Link) -> usize {
        self.hosts.push(Host {
            link,
            upload_ends: Duration::ZERO,
            download_ends: Duration::ZERO,
            listener: None,
        });
        self.hosts.len() - 1
    }

    pub fn set_link(&mut self, host: usize, link: Link) {
        self.hosts[host].link = link;
    }

    /// Stops the packets of one direction.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cuts.entry((from, to)).or_insert((now(), 0)).1 += 1;
        self.schedule(now() + CONNECTION_TIMEOUT, Event::TimeOut(from, to));
    }

    /// Reverts one [`Network::cut`].
    pub fn repair(&mut self, from: usize, to: usize) {
        let (_, causes) = self.cuts.get_mut(&(from, to)).unwrap();
        *causes -= 1;
        if *causes > 0 {
            return;
        }

        self.cuts.remove(&(from, to));
        for end in self.ends(|a, b| (a, b) == (from, to)) {
            self.send(end);
        }
    }

    /// The time for a small packet and its answer; `None` while a direction is cut.
    fn round_trip(&self, a: usize, b: usize) -> Option<Duration> {
        let one_way = |from: usize, to: usize| {
            let is_cut = self.cuts.contains_key(&(from, to));
            (!is_cut).then(|| self.backlog(from, to) + self.delay(from, to))
        };
        Some(one_way(a, b)? + one_way(b, a)?)
    }

    fn delay(&self, from: usize, to: usize) -> Duration {
        self.hosts[from].link.delay + self.hosts[to].link.delay
    }

    /// How long a packet now waits in the queues.
    fn backlog(&self, from: usize, to: usize) -> Duration {
        let upload_ends = self.hosts[from].upload_ends;
        let download_ends = self.hosts[to].download_ends;
        upload_ends.max(download_ends).saturating_sub(now())
    }

    /// The ends of connections whose own host and other host match.
    fn ends(&self, matches: impl Fn(usize, usize) -> bool) -> Vec<EndId> {
        let mut found = Vec::new();
        for (&connection, ends) in &self.connections {
            for side in [0, 1] {
                if matches(ends[side].host, ends[1 - side].host) {
                    found.push(EndId { connection, side });
                }
            }
        }
        found
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn schedule(&mut self, at: Duration, event: Event) {
        let id = self.next_id();
        self.events.insert((at, id), event);
        ALARM.ring_by(at);
    }

    /// Returns the time of the next event.
    fn run_due_events(&mut self) -> Option<Duration> {
        loop {
            let entry = self.events.first_entry()?;
            let (at, _) = *entry.key();
            if at > now() {
                return Some(at);
            }

            match entry.remove() {
                Event::Arrive(end, frames) => self.receive(end, frames),
                Event::Send(id) => {
                    if let Some(end) = self.end(id) {
                        end.waits_for_room = false;
                        self.send(id);
                    }
                }
                Event::TimeOut(from, to) => self.time_out(from, to),
            }
        }
    }

    fn time_out(&mut self, from: usize, to: usize) {
        let cut = self.cuts.get(&(from, to));
        if cut.is_some_and(|(since, _)| *since + CONNECTION_TIMEOUT <= now()) {
            for end in self.ends(|a, b| (a, b) == (from, to)) {
                self.fail(end.connection, io::ErrorKind::TimedOut);
            }
        }
    }

    /// Puts the end's waiting frames into the queues, as far as those have room.
    fn send(&mut self, id: EndId) {
        while let Some(ends) = self.connections.get(&id.connection) {
            let end = &ends[id.side];
            let from = end.host;
            let to = ends[1 - id.side].host;
            if end.outbox.is_empty() || end.waits_for_room || self.cuts.contains_key(&(from, to)) {
                return;
            }

            if let Some(turn) = self.next_turn(end, to) {
                self.end(id).unwrap().waits_for_room = true;
                return self.schedule(turn, Event::Send(id));
            }

            self.send_packet(id, from, to);
        }
    }

    /// When an end may send its next packet; `None` for now. While a queue is full, each connection
    /// gets a little less than an equal share of the link.
    fn next_turn(&self, end: &End, to: usize) -> Option<Duration> {
        let (sender, receiver) = (&self.hosts[end.host], &self.hosts[to]);
        let upload_has_room = sender.upload_ends.saturating_sub(sender.link.queue);
        let download_has_room = receiver.download_ends.saturating_sub(receiver.link.queue);
        let has_room = upload_has_room.max(download_has_room);
        if has_room <= now() {
            return None;
        }

        let mut senders = 0;
        for [first, second] in self.connections.values() {
            for (near, far) in [(first, second), (second, first)] {
                let shares_link = near.host == end.host || far.host == to;
                senders += u32::from(shares_link && !near.outbox.is_empty());
            }
        }
        let turn = end.last_sent + end.last_packet_time * (senders + 1);
        (turn > now()).then_some(turn.min(has_room))
    }

    fn send_packet(&mut self, id: EndId, from: usize, to: usize) {
        // Larger packets on faster links keep the number of events low.
        let upload = self.hosts[from].link;
        let download = self.hosts[to].link;
        let rate = upload.bytes_per_second.min(download.bytes_per_second);
        let limit = (rate as usize / 50).max(1_400);
        let (frames, bytes) = self.end(id).unwrap().take_packet(limit);

        let upload_time = upload.time_for(bytes + HEADER_BYTES);
        let download_time = download.time_for(bytes + HEADER_BYTES);
        let upload_ends = &mut self.hosts[from].upload_ends;
        *upload_ends = now().max(*upload_ends) + upload_time;
        let download_ends = &mut self.hosts[to].download_ends;
        *download_ends = now().max(*download_ends) + download_time;

        let arrival = now() + self.backlog(from, to) + self.delay(from, to);
        let arrival = Duration::from_nanos((arrival.as_nanos() as u64).next_multiple_of(TICK_NS));

        let end = self.end(id).unwrap();
        end.last_sent = now();
        end.last_packet_time = upload_time.max(download_time);
        // A delay that has shrunk must not reorder packets.
        end.last_arrival = arrival.max(end.last_arrival);
        let arrival = end.last_arrival;
        self.schedule(arrival, Event::Arrive(id.other(), frames));
    }
}
