//! Several clients read one file in order from one source, and serve each other. Each node's uplink
//! is shared evenly by its replies.

use std::sync::Arc;

use ipfs_kit_base::dag::outline::Fingerprint;
use ipfs_kit_net::{Admitted, Privacy};

use super::*;
use crate::exchange::server::ReplyJob;

const SOURCE: usize = 0;
const STEP: Duration = Duration::from_millis(4);
/// Bytes per second.
const UPLINK: f64 = (8 << 20) as f64;
const FILE_BYTES: usize = 64 << 20;
const READ_AHEAD_BYTES: usize = 16 << 20;

struct Member {
    id: PeerId,
    client: BitswapClient,
    server: BitswapServer,
    session: SessionId,
    has: HashSet<Cid>,
    uplink: f64,
    /// The replies for each recipient.
    streams: BTreeMap<usize, VecDeque<Transfer>>,
    starts_at: Duration,
    /// From then on it neither sends nor receives, and stays connected.
    freezes_at: Option<Duration>,
    /// The number of blocks that it has read, and that it has wanted.
    read: usize,
    wanted: usize,
    finished_at: Option<Duration>,
    sent_blocks: usize,
}

struct Transfer {
    job: ReplyJob,
    sent: f64,
    message: Option<u64>,
}

enum Message {
    Wants(Vec<WantlistEntry>, bool),
    Reply(ReplyJob, Option<u64>),
    /// A reader's question for the others, and the list of those that have asked before.
    Search(Fingerprint),
    Listed(Fingerprint, Vec<usize>),
}

struct Crowd {
    members: Vec<Member>,
    blocks: Vec<Cid>,
    block_bytes: usize,
    /// The blocks that have an eighth of that size.
    small: HashSet<Cid>,
    delay: Duration,
    start: Instant,
    elapsed: Duration,
    /// The time of arrival, the sender and the recipient of each message.
    under_way: VecDeque<(Duration, usize, usize, Message)>,
    listed: Vec<usize>,
}

impl Crowd {
    fn new(readers: usize, block_bytes: usize) -> Crowd {
        let start = time::now();
        let blocks: Vec<Cid> = (0..(FILE_BYTES / block_bytes) as u32).map(cid).collect();
        let id_of = |n: usize| PeerId::from_bytes(&[0, 1, n as u8]).unwrap();
        let admitted = Admitted {
            privacy: Privacy::Private,
            peers: Arc::new((0..=readers).map(id_of).collect()),
            awaits_mode: false,
        };

        let member = |n: usize| {
            let mut client = BitswapClient::new(ClientLimits::default());
            client.share_as(id_of(n));
            client.set_admitted(admitted.clone(), start);
            for other in (0..=readers).filter(|other| *other != n) {
                client.connected(id_of(other), 0.5, true, start);
            }

            let session = client.open(blocks[0]);
            let state = client.sessions.get_mut(&session).unwrap();
            state.record_block(id_of(SOURCE), block_bytes as u32, start);
            Member {
                id: id_of(n),
                client,
                server: BitswapServer::new(ServerLimits::default()),
                session,
                has: HashSet::new(),
                uplink: UPLINK,
                streams: BTreeMap::new(),
                starts_at: ms(7 * n as u64),
                freezes_at: None,
                read: 0,
                wanted: 0,
                finished_at: None,
                sent_blocks: 0,
            }
        };
        let mut members: Vec<Member> = (0..=readers).map(member).collect();
        members[SOURCE].has.extend(&blocks);
        members[SOURCE].finished_at = Some(Duration::ZERO);

        Crowd {
            members,
            blocks,
            block_bytes,
            small: HashSet::new(),
            delay: ms(1),
            start,
            elapsed: Duration::ZERO,
            under_way: VecDeque::new(),
            listed: Vec::new(),
        }
    }

    fn now(&self) -> Instant {
        self.start + self.elapsed
    }

    fn index_of(&self, id: &PeerId) -> usize {
        self.members.iter().position(|m| m.id == *id).unwrap()
    }

    fn is_frozen(&self, n: usize) -> bool {
        let freezes_at = self.members[n].freezes_at;
        freezes_at.is_some_and(|at| at <= self.elapsed)
    }

    fn post(&mut self, from: usize, to: usize, message: Message) {
        let arrival = self.elapsed + self.delay;
        self.under_way.push_back((arrival, from, to, message));
    }

    /// Runs until all readers but the frozen ones have the file. Returns the copies that the source
    /// has sent, and the time in multiples of what one copy takes at [`UPLINK`].
    fn run(&mut self) -> (f64, f64) {
        let one_copy = FILE_BYTES as f64 / UPLINK;
        let count = self.members.len();
        while (0..count).any(|n| self.members[n].finished_at.is_none() && !self.is_frozen(n)) {
            assert!(self.elapsed.as_secs_f64() < 20.0 * one_copy, "it hangs");
            self.elapsed += STEP;

            while let Some((at, ..)) = self.under_way.front()
                && *at <= self.elapsed
            {
                let (_, from, to, message) = self.under_way.pop_front().unwrap();
                if !self.is_frozen(to) {
                    self.receive(from, to, message);
                }
            }

            for n in 0..count {
                if !self.is_frozen(n) {
                    self.read(n);
                    self.act(n);
                    self.upload(n);
                }
            }
        }

        let copies = self.members[SOURCE].sent_blocks as f64 / self.blocks.len() as f64;
        let time = self.elapsed.as_secs_f64() / one_copy;
        println!("the source has sent {copies:.2} copies in {time:.2} of the time of one");
        (copies, time)
    }

    /// Moves a reader's window, and runs its timers.
    fn read(&mut self, n: usize) {
        let now = self.now();
        let member = &mut self.members[n];
        if member.finished_at.is_some() || self.elapsed < member.starts_at {
            return;
        }

        let unread = &self.blocks[member.read..];
        member.read += unread
            .iter()
            .take_while(|cid| member.has.contains(cid))
            .count();
        if member.read == self.blocks.len() {
            member.finished_at = Some(self.elapsed);
        }

        let end = (member.read + READ_AHEAD_BYTES / self.block_bytes).min(self.blocks.len());
        for cid in &self.blocks[member.wanted..end] {
            assert!(member.client.want(member.session, *cid, now));
        }
        member.wanted = end;

        if member.client.next_deadline().is_some_and(|at| at <= now) {
            member.client.tick(now);
        }
    }

    fn act(&mut self, n: usize) {
        for action in self.members[n].client.take_actions() {
            let Action::Wake(peer) = action else { continue };
            while let Some((entries, full)) = self.members[n].client.drain(&peer, 512) {
                self.post(n, self.index_of(&peer), Message::Wants(entries, full));
            }
        }

        for (content, source) in self.members[n].client.take_reader_searches() {
            self.post(n, self.index_of(&source), Message::Search(content));
        }
    }

    fn upload(&mut self, n: usize) {
        while let Some(job) = self.members[n].server.pop() {
            let to = self.index_of(&job.peer);
            self.members[n]
                .streams
                .entry(to)
                .or_default()
                .push_back(Transfer {
                    job,
                    sent: 0.0,
                    message: None,
                });
        }

        let mut budget = self.members[n].uplink * STEP.as_secs_f64();
        while budget >= 1.0 {
            let streams = self.members[n].streams.iter();
            let busy: Vec<usize> = streams
                .filter(|(to, stream)| !stream.is_empty() && !self.is_frozen(**to))
                .map(|(to, _)| *to)
                .collect();
            if busy.is_empty() {
                return;
            }

            let share = budget / busy.len() as f64;
            for to in busy {
                budget -= self.send(n, to, share);
            }
        }
    }

    /// Sends up to `bytes` of the next reply, and returns how many.
    fn send(&mut self, from: usize, to: usize, bytes: f64) -> f64 {
        let now = self.now();
        let [sender, recipient] = self.members.get_disjoint_mut([from, to]).unwrap();
        let stream = sender.streams.get_mut(&to).unwrap();
        let transfer = stream.front_mut().unwrap();

        let length = transfer.job.bytes;
        let bytes = bytes.min(length as f64 - transfer.sent);
        transfer.sent += bytes;
        if !transfer.job.blocks.is_empty() {
            let client = &mut recipient.client;
            let begin = || client.message_started(&sender.id, length, now);
            let message = *transfer.message.get_or_insert_with(begin);
            client.message_progress(&sender.id, message, transfer.sent as usize, now);
        }

        if transfer.sent + 0.5 >= length as f64 {
            let Transfer { job, message, .. } = stream.pop_front().unwrap();
            sender.server.sent(&job.peer, length);
            sender.sent_blocks += job.blocks.len();
            self.post(from, to, Message::Reply(job, message));
        }
        bytes
    }

    fn receive(&mut self, from: usize, to: usize, message: Message) {
        let now = self.now();
        let size_of =
            |cid: &Cid| self.block_bytes as u32 / if self.small.contains(cid) { 8 } else { 1 };
        let sender = self.members[from].id;
        let member = &mut self.members[to];

        match message {
            Message::Wants(entries, full) => {
                member.client.note_wantlist(sender, &entries, now);
                let sized = entries.into_iter().map(|entry| SizedEntry {
                    entry,
                    size: member
                        .has
                        .contains(&entry.cid)
                        .then_some(size_of(&entry.cid)),
                });
                member.server.wants(sender, Version::V1_2, full, sized);
            }
            Message::Reply(job, message) => {
                for (cid, have) in job.presences {
                    member.client.presence(sender, &cid, have, now);
                }
                for (cid, _) in job.blocks {
                    let size = size_of(&cid);
                    match member.client.inspect(sender, &cid, size as usize, now) {
                        Verdict::Wanted(cid) => {
                            member.has.insert(cid);
                            member.server.came(&cid, size);
                            member.client.arrived(sender, &[(cid, size)], now, now);
                        }
                        Verdict::Late => member.client.duplicate(&sender, size as usize, now),
                        Verdict::Unasked => panic!("a block was never requested"),
                    }
                }
                if let Some(message) = message {
                    member.client.message_ended(&sender, message);
                }
            }
            Message::Search(content) => {
                self.listed.retain(|n| *n != from);
                self.post(to, from, Message::Listed(content, self.listed.clone()));
                self.listed.push(from);
            }
            Message::Listed(content, others) => {
                for other in others {
                    let [caller, called] = self.members.get_disjoint_mut([to, other]).unwrap();
                    if called.client.add_reader(content, caller.id, now) {
                        caller.client.add_reader(content, called.id, now);
                    }
                }
                self.members[to].client.readers_found(content, now);
            }
        }
    }
}

#[test]
fn the_source_of_eight_readers_sends_little_more_than_one_copy() {
    let (copies, time) = Crowd::new(8, 256 << 10).run();
    assert!(copies < 1.5 && time < 2.0);
}

#[test]
fn readers_share_large_blocks_too() {
    let (copies, time) = Crowd::new(8, 1 << 20).run();
    assert!(copies < 2.0 && time < 2.5);
}

#[test]
fn fast_readers_of_small_and_large_blocks_wait_for_a_slow_source() {
    let mut crowd = Crowd::new(5, 256 << 10);
    let runs = crowd.blocks.chunks(32).step_by(2);
    crowd.small = runs.flatten().copied().collect();
    crowd.members[SOURCE].uplink = UPLINK / 4.0;
    for reader in &mut crowd.members[1..] {
        reader.uplink = 10.0 * UPLINK;
    }

    let (copies, _) = crowd.run();
    assert!(copies < 1.25);
}

#[test]
fn distant_readers_share() {
    let mut crowd = Crowd::new(4, 256 << 10);
    crowd.delay = ms(50);
    let (copies, time) = crowd.run();
    assert!(copies < 1.5 && time < 2.0);
}

#[test]
fn a_late_reader_takes_from_those_ahead_of_it() {
    let mut crowd = Crowd::new(3, 256 << 10);
    crowd.members[3].starts_at = ms(4_000);
    let (copies, time) = crowd.run();
    assert!(copies < 1.5 && time < 1.5);
}

#[test]
fn a_frozen_reader_delays_no_other() {
    let mut crowd = Crowd::new(4, 256 << 10);
    crowd.members[2].freezes_at = Some(ms(1_000));
    let (copies, time) = crowd.run();
    assert!(copies < 1.5 && time < 1.5);
}

#[test]
fn a_reader_with_a_slow_uplink_delays_no_other() {
    let mut crowd = Crowd::new(4, 256 << 10);
    crowd.members[2].uplink = UPLINK / 20.0;
    let (copies, time) = crowd.run();
    assert!(copies < 1.75 && time < 1.75);
}

#[test]
fn slow_readers_do_not_wait_for_each_other_beside_a_fast_source() {
    let mut crowd = Crowd::new(4, 256 << 10);
    crowd.members[SOURCE].uplink = 4.0 * UPLINK;
    for reader in &mut crowd.members[1..] {
        reader.uplink = UPLINK / 20.0;
    }
    let (_, time) = crowd.run();
    assert!(time < 1.25);
}

#[test]
fn readers_finish_from_each_other_when_the_source_freezes() {
    let mut crowd = Crowd::new(3, 256 << 10);
    crowd.members[2].starts_at = ms(7_000);
    crowd.members[3].starts_at = ms(7_000);
    crowd.members[SOURCE].freezes_at = Some(ms(11_000));
    let (_, time) = crowd.run();
    assert!(time < 3.0);
}

#[test]
fn a_lone_reader_is_not_slowed() {
    let (copies, time) = Crowd::new(1, 256 << 10).run();
    assert!(copies == 1.0 && time < 1.02);
}
