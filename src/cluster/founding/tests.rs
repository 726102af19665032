//! A seeded simulation of founding. Each read of another node and each write to disk is a step of
//! its own, between which nodes are killed, wiped and cut off.

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};

use ipfs_kit_base::PeerId;

use super::ballot::{Ballot, Candidate, Decision, View};

enum Process {
    Off,
    Idle,
    Reading(View, Vec<usize>),
    Decided(Decision),
    Joining(PeerId),
}

struct Node {
    peer: PeerId,
    vote: Option<Ballot>,
    has_heard: bool,
    /// The founder of its cluster.
    cluster: Option<PeerId>,
    process: Process,
    side: u8,
    secret: u8,
}

struct World {
    seed: u64,
    random: SmallRng,
    nodes: Vec<Node>,
    /// The number of nodes, from the first, that are in the join list.
    listed: usize,
    expect: usize,
    foundings: usize,
}

fn fresh(random: &mut SmallRng) -> Node {
    let peer = PeerId::from_bytes(&[&[0, 8][..], &random.random::<[u8; 8]>()].concat()).unwrap();
    Node {
        peer,
        vote: None,
        has_heard: false,
        cluster: None,
        process: Process::Off,
        side: 0,
        secret: 0,
    }
}

impl World {
    fn new(seed: u64, size: usize, expect: usize) -> World {
        let mut random = SmallRng::seed_from_u64(seed);
        let nodes = (0..size).map(|_| fresh(&mut random)).collect();
        World {
            seed,
            random,
            nodes,
            listed: size,
            expect,
            foundings: 0,
        }
    }

    fn candidate(&self, n: usize) -> Candidate {
        Candidate {
            peer: self.nodes[n].peer,
            place: n as u64,
            vote: self.nodes[n].vote.clone(),
            listed: n < self.listed,
        }
    }

    fn read(&mut self, n: usize, mut view: View, mut unread: Vec<usize>) -> Process {
        let Some(at) = unread.pop() else {
            return if self.nodes[n].has_heard {
                Process::Idle
            } else {
                Process::Decided(view.decide(self.random.random()))
            };
        };

        let own = &self.nodes[n];
        let other = &self.nodes[at];
        if matches!(other.process, Process::Off)
            || (own.side, own.secret) != (other.side, other.secret)
        {
            view.silent += usize::from(at < self.listed);
        } else if let Some(cluster) = other.cluster {
            self.nodes[n].has_heard = true;
            return Process::Joining(cluster);
        } else if other.has_heard {
            view.silent += usize::from(at < self.listed);
        } else {
            view.others.push(self.candidate(at));
        }
        Process::Reading(view, unread)
    }

    fn step(&mut self, n: usize) {
        match std::mem::replace(&mut self.nodes[n].process, Process::Idle) {
            Process::Off => self.nodes[n].process = Process::Off,
            Process::Idle if self.nodes[n].cluster.is_some() => {}
            Process::Idle => {
                // Listed nodes also read those that call them.
                let known = if n < self.listed {
                    self.nodes.len()
                } else {
                    self.listed
                };
                let mut unread: Vec<_> = (0..known).filter(|other| *other != n).collect();
                unread.shuffle(&mut self.random);

                let view = View {
                    expect: self.expect,
                    own: self.candidate(n),
                    others: Vec::new(),
                    silent: 0,
                };
                self.nodes[n].process = Process::Reading(view, unread);
            }
            Process::Reading(view, unread) => self.nodes[n].process = self.read(n, view, unread),
            Process::Decided(Decision::Vote(vote)) => self.nodes[n].vote = vote,
            Process::Decided(Decision::Found) => {
                assert_eq!(
                    self.members(),
                    0,
                    "a second cluster with seed {}",
                    self.seed
                );
                self.nodes[n].cluster = Some(self.nodes[n].peer);
                self.foundings += 1;
            }
            Process::Joining(cluster)
                if self.nodes.iter().any(|node| node.cluster == Some(cluster)) =>
            {
                self.nodes[n].cluster = Some(cluster);
            }
            Process::Joining(_) => {}
        }
    }

    fn members(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| node.cluster.is_some())
            .count()
    }

    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let n = self.random.random_range(0..self.nodes.len());
            self.step(n);
        }
    }

    fn start_all(&mut self) {
        for node in &mut self.nodes {
            node.process = Process::Idle;
            node.side = 0;
        }
    }

    /// Kills, restarts and partitions, while some nodes run far ahead of others.
    fn disturb(&mut self) {
        for _ in 0..150 {
            let n = self.random.random_range(0..self.nodes.len());
            match self.random.random_range(0..20) {
                0 => self.nodes[n].process = Process::Off,
                1..=3 => self.nodes[n].process = Process::Idle,
                4..=7 => self.nodes[n].side = self.random.random_range(0..2),
                _ => (0..self.random.random_range(1..16)).for_each(|_| self.step(n)),
            }
        }
    }

    fn expect_members(&mut self, members: usize) {
        for _ in 0..200 {
            if self.members() < members {
                self.run(20);
            }
        }
        assert_eq!(
            (self.members(), self.foundings),
            (members, 1),
            "seed {}",
            self.seed
        );
    }
}

#[test]
fn every_start_order_founds_with_the_third_master() {
    for (size, orders) in [(3, 6), (5, 120)] {
        for order in 0..orders {
            // One seed, so that the orders are those of the same peer IDs.
            let mut world = World::new(1, size, 3);
            let mut off = Vec::from_iter(0..size);
            let mut rest = order;

            for started in 1..=size {
                let choices = off.len();
                world.nodes[off.remove(rest % choices)].process = Process::Idle;
                rest /= choices;
                world.run(150);
                if started < 3 {
                    assert_eq!(world.foundings, 0)
                } else {
                    world.expect_members(started)
                }
            }
        }
    }
}

#[test]
fn any_master_may_be_killed_or_wiped_at_any_step() {
    for (steps, n, wiped) in
        (0..150).flat_map(|steps| (0..6).map(move |case| (steps, case / 2, case % 2 == 1)))
    {
        let mut world = World::new(2, 3, 3);
        world.start_all();
        world.run(steps);

        world.nodes[n].process = Process::Off;
        // A cluster ends with the disk of its only master.
        if wiped && (world.members() > 1 || world.nodes[n].cluster.is_none()) {
            world.nodes[n] = fresh(&mut world.random);
        }

        world.run(60);
        world.start_all();
        world.expect_members(3);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn kills_and_partitions_never_make_two_clusters() {
    for (size, listed, expect) in [
        (3, 3, 3),
        (3, 3, 2),
        (5, 5, 3),
        (5, 2, 3),
        (3, 1, 3),
        (7, 7, 4),
    ] {
        for seed in 0..400 {
            let mut world = World {
                listed,
                ..World::new(seed, size, expect)
            };
            world.disturb();
            world.start_all();
            world.expect_members(size);
        }
    }
}

#[test]
fn candidates_outside_the_join_list_form_no_second_quorum() {
    let mut world = World {
        listed: 2,
        ..World::new(3, 6, 3)
    };
    world.start_all();
    world
        .nodes
        .iter_mut()
        .step_by(2)
        .for_each(|node| node.side = 1);

    world.run(2_000);
    assert_eq!(world.foundings, 0);
}

#[test]
fn a_vote_for_a_withdrawn_ballot_does_not_count_for_the_next() {
    let world = World::new(4, 2, 2);
    let voting = |n, id| Candidate {
        vote: Some(Ballot {
            founder: world.nodes[0].peer,
            place: 0,
            id,
        }),
        ..world.candidate(n)
    };
    let founds = |id| {
        View {
            expect: 2,
            own: voting(0, 2),
            others: vec![voting(1, id)],
            silent: 1,
        }
        .decide(3)
            == Decision::Found
    };

    assert_eq!([1, 2].map(founds), [false, true]);
}

#[test]
fn wiped_masters_that_are_cut_off_wait_and_then_join() {
    for (seed, size) in (0..50).flat_map(|seed| [(seed, 3), (seed, 5)]) {
        let mut world = World::new(seed, size, 3);
        world.start_all();
        world.expect_members(size);

        for n in 0..2 {
            world.nodes[n] = Node {
                side: 1,
                process: Process::Idle,
                ..fresh(&mut world.random)
            };
        }
        world.run(300);
        assert_eq!(world.members(), size - 2);

        world.disturb();
        world.start_all();
        world.expect_members(size);
    }
}

#[test]
fn a_wrong_secret_does_not_count_and_twice_the_expected_number_founds_nothing() {
    for (size, wrong, members) in [(3, 1, 0), (5, 2, 3), (6, 0, 0), (6, 3, 0)] {
        for seed in 0..20 {
            let mut world = World::new(seed, size, 3);
            world.nodes[..wrong]
                .iter_mut()
                .for_each(|node| node.secret = 1);

            world.disturb();
            world.start_all();
            world.run(1_000);
            assert_eq!(
                world.members(),
                members,
                "{size} candidates with seed {seed}"
            );
        }
    }
}
