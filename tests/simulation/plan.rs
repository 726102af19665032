//! What a seed chooses: the cluster, and which faults and calls happen in it. Each seed has only
//! some of them, so that rare sequences get their turn.

use std::{fmt, time::Duration};

use ipfs_kit_base::Role;

use crate::{chance::Chance, clients::Call, faults::Fault, network::Link};

pub const MIB: u64 = 1 << 20;

#[derive(Clone)]
pub struct MemberPlan {
    pub name: String,
    pub role: Role,
    pub zone: Option<String>,
    /// The setting `storage.max`.
    pub disk_bytes: u64,
    pub link: Link,
}

#[derive(Clone)]
pub struct Plan {
    /// The masters first.
    pub members: Vec<MemberPlan>,
    pub is_private: bool,
    pub faults: Vec<Fault>,
    /// How many faults may overlap.
    pub concurrent_faults: usize,
    /// Whether further faults are aimed at work that is under way.
    pub aims_faults: bool,
    pub calls: Vec<Call>,
    pub users: usize,
    /// The size of the largest ordinary content.
    pub content_bytes: u64,
    /// How much of the cluster's capacity the users fill.
    pub fill_percent: u64,
    /// How long the faults and calls go on.
    pub duration: Duration,
}

impl Plan {
    /// A cluster on a local network, in which nothing happens.
    pub fn quiet(masters: usize, workers: usize, leechers: usize) -> Plan {
        let roles = [
            (Role::Master, masters),
            (Role::Worker, workers),
            (Role::Leecher, leechers),
        ];
        let members = roles.into_iter().flat_map(|(role, count)| {
            (1..=count).map(move |number| MemberPlan {
                name: format!("{role}{number}"),
                role,
                zone: None,
                disk_bytes: 64 * MIB,
                link: Link::LAN,
            })
        });

        Plan {
            members: members.collect(),
            is_private: false,
            faults: Vec::new(),
            concurrent_faults: 0,
            aims_faults: false,
            calls: Vec::new(),
            users: 0,
            content_bytes: MIB,
            fill_percent: 50,
            duration: Duration::ZERO,
        }
    }

    pub fn choose(chance: &mut Chance, duration: Duration) -> Plan {
        let masters = chance.pick(&[1, 1, 1, 1, 3, 3, 3, 3, 3, 5]);
        let workers = match masters {
            1 => chance.pick(&[2, 3, 4, 5]),
            _ => chance.pick(&[0, 2, 3, 4]),
        };
        let mut plan = Plan::quiet(masters, workers, 1);

        let zones = chance.pick(&[0, 0, 2, 3]);
        let disks: &[u64] = chance.pick(&[&[32][..], &[64], &[24, 48, 96]]);
        let is_distant = chance.percent(40);
        let is_narrow = chance.percent(60);
        for (index, member) in plan.members.iter_mut().enumerate() {
            member.zone = (zones > 0).then(|| format!("zone{}", index % zones));
            member.disk_bytes = chance.pick(disks) * MIB;
            if is_distant {
                member.link.delay = Duration::from_millis(chance.scale(5, 37));
            }
            if is_narrow {
                member.link.bytes_per_second = chance.scale(125_000, 1_250_000);
                member.link.queue = Duration::from_millis(chance.scale(50, 400));
            }
        }

        plan.is_private = chance.percent(50);
        plan.faults = some_of(chance, &Fault::ALL, 35);
        plan.concurrent_faults = chance.pick(&[1, 1, 2]);
        // The other calls need something to work on.
        plan.calls = vec![Call::Pin, Call::Pin, Call::SlowTask];
        plan.calls.extend(some_of(chance, &Call::OPTIONAL, 65));
        plan.users = chance.pick(&[2, 3, 4]);
        plan.content_bytes = chance.pick(&[MIB, 4 * MIB, 8 * MIB]);
        plan.fill_percent = chance.pick(&[30, 60]);
        plan.aims_faults = chance.percent(75);
        plan.duration = duration;
        plan
    }

    pub fn count(&self, role: Role) -> usize {
        let members = self.members.iter();
        members.filter(|member| member.role == role).count()
    }

    /// The members that keep copies while all is well.
    pub fn holders(&self) -> Vec<&MemberPlan> {
        let role = match self.count(Role::Worker) {
            0 => Role::Master,
            _ => Role::Worker,
        };
        let members = self.members.iter();
        members.filter(|member| member.role == role).collect()
    }

    /// How many bytes of content the users keep in the cluster, in two copies.
    pub fn budget_bytes(&self) -> u64 {
        let holders = self.holders();
        let disks = || holders.iter().map(|member| member.disk_bytes);
        let total: u64 = disks().sum();
        let largest = disks().max().unwrap();
        (total / 2).min(total - largest) * self.fill_percent / 100
    }
}

/// At least one of `all`.
fn some_of<T: Copy>(chance: &mut Chance, all: &[T], percent: usize) -> Vec<T> {
    loop {
        let mut chosen = all.to_vec();
        chosen.retain(|_| chance.percent(percent));
        if !chosen.is_empty() {
            return chosen;
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for member in &self.members {
            let MemberPlan { name, link, .. } = member;
            let zone = member.zone.as_deref().unwrap_or("no zone");
            let disk = member.disk_bytes / MIB;
            writeln!(out, "{name}: {zone}, {disk} MiB, {link:?}")?;
        }

        writeln!(out, "private: {}", self.is_private)?;
        writeln!(out, "{} of {:?}", self.concurrent_faults, self.faults)?;
        writeln!(out, "aimed faults: {}", self.aims_faults)?;
        write!(out, "{} users of {:?}", self.users, self.calls)
    }
}
