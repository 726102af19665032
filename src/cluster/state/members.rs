//! Sans-IO: commands on members: founding, admission, roles, states, removal.

use ipfs_kit_base::{Kind, NodeId, PeerId, Role};

use crate::model::{ClusterId, Member, MemberInfo, MemberState};

use super::{
    FIRST_EPOCH, FOUNDER, MAX_MEMBERS,
    apply::EntryContext,
    command::{Event, Reply},
    error::StateError,
    keys::KeyHistory,
    reader::{self, LOG_ID, StateReader, member_row, node_of_peer},
    records::{
        self, MEMBER_PEERS, MEMBERS, META, META_KEY, MemberRow, SETTINGS, SettingRecord, node_key,
    },
    view::{Overlay, StateRead},
};

/// The initial membership of a new epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEpoch {
    /// The epoch.
    pub epoch: u16,
    /// The number of its only master.
    pub node: NodeId,
    /// The masters whose membership has ended.
    pub removed: Vec<PeerId>,
    pub keys: KeyHistory,
}

/// Begins a new epoch with `master` as the only master, after the loss of a majority or of all
/// masters. This is not a logged command: the log before `index` is replaced by a snapshot of the
/// changed state. `log_id` is random: see [`StateReader::log_id`]. With `new_id`, the state becomes
/// that of another cluster.
pub(crate) fn begin_epoch(
    view: &mut Overlay<'_>,
    index: u64,
    master: &MemberInfo,
    log_id: u64,
    new_id: Option<ClusterId>,
) -> Result<NewEpoch, StateError> {
    let (mut meta, level) = reader::meta(view)?;
    meta.cluster = new_id.or(meta.cluster);
    meta.epoch = meta
        .epoch
        .checked_add(1)
        .ok_or(StateError::IndexOverflow(index))?;

    let members = StateReader::new(&*view).members()?;
    let keys = StateReader::new(&*view).key_history()?;
    let mut context = EntryContext {
        view,
        meta,
        level,
        index,
        assignees: Default::default(),
        new_batches: 0,
        batches: Default::default(),
        events: Vec::new(),
    };

    // Remove every other master, and any earlier membership of this peer.
    let mut kept = None;
    let mut removed = Vec::new();
    for Member {
        node,
        peer,
        storage_id,
        role,
        ..
    } in members
    {
        let Some(mut row) = member_row(context.view, node)? else {
            continue;
        };
        if (peer, storage_id, role) == (master.peer, master.storage_id, Role::Master) {
            row.member.state = MemberState::Alive;
            row.draining = false;
            context.save(row);
            kept = Some(node);
        } else if role == Role::Master || peer == master.peer {
            context.replace_with_tombstone(row);
            removed.push(peer);
        }
    }

    let node = kept.unwrap_or_else(|| {
        let node = NodeId::new(context.meta.epoch, index);
        context.meta.last_admission = index;
        context.add(node, master);
        node
    });

    let epoch = context.meta.epoch;
    let record = records::encode_meta(&context.meta, level);
    context.view.put(META, META_KEY, record);
    let record = SettingRecord {
        value: log_id.to_string(),
        revision: index,
    };
    context
        .view
        .put(SETTINGS, LOG_ID.as_bytes(), records::encode(&record));

    Ok(NewEpoch {
        keys,
        epoch,
        node,
        removed,
    })
}

impl EntryContext<'_, '_> {
    pub(super) fn found(
        &mut self,
        cluster: &ClusterId,
        founder: &MemberInfo,
    ) -> Result<Reply, StateError> {
        if let Some(known) = self.meta.cluster {
            let same =
                known == *cluster && node_of_peer(self.view, &founder.peer)? == Some(FOUNDER);
            if !same {
                let message = format!("this log belongs to the cluster {known}");
                return Ok(Reply::refused(Kind::Conflict, message));
            }
            return Ok(Reply::Admitted {
                node: FOUNDER,
                index: self.index,
                duplicate: true,
            });
        }
        if founder.role != Role::Master {
            return Ok(Reply::refused(
                Kind::Invalid,
                "only a master can found a cluster",
            ));
        }

        self.meta.cluster = Some(*cluster);
        self.meta.epoch = FIRST_EPOCH;
        self.meta.founded_ms = self.meta.time_ms;
        self.add(FOUNDER, founder);
        Ok(Reply::Admitted {
            node: FOUNDER,
            index: self.index,
            duplicate: false,
        })
    }

    pub(super) fn admit(&mut self, info: &MemberInfo) -> Result<Reply, StateError> {
        if info.role == Role::Leecher {
            return Ok(Reply::refused(
                Kind::Invalid,
                "only masters and workers can be admitted through the Raft log",
            ));
        }

        let old = match node_of_peer(self.view, &info.peer)? {
            Some(node) => member_row(self.view, node)?,
            None => None,
        };
        if let Some(row) = &old {
            if row.member.storage_id == info.storage_id {
                return Ok(self.admit_again(row.clone(), info));
            }
        } else if self.meta.members >= MAX_MEMBERS {
            return Ok(Reply::refused(
                Kind::Busy,
                format!("the cluster has reached its limit of {MAX_MEMBERS} members"),
            ));
        }
        if self.meta.last_admission == self.index {
            return Ok(Reply::refused(
                Kind::Busy,
                "another member is being admitted; try again",
            ));
        }

        // The same peer with another disk: the old member is removed, because all that its disk
        // acknowledged is lost.
        if let Some(row) = old {
            self.replace_with_tombstone(row);
        }
        let node = NodeId::new(self.meta.epoch, self.index);
        self.meta.last_admission = self.index;
        self.add(node, info);
        Ok(Reply::Admitted {
            node,
            index: self.index,
            duplicate: false,
        })
    }

    /// Answers a repeated admission, and updates a master's addresses.
    fn admit_again(&mut self, mut row: MemberRow, info: &MemberInfo) -> Reply {
        let member = &row.member;
        if member.role != info.role {
            let message = format!(
                "{} is already a member with the role `{}`; change its role instead",
                info.peer, member.role
            );
            return Reply::refused(Kind::Conflict, message);
        }

        let node = member.node;
        let index = row.admitted;
        if info.role == Role::Master && row.addrs != info.addrs {
            row.addrs = info.addrs.clone();
            self.save(row);
        }
        Reply::Admitted {
            node,
            index,
            duplicate: true,
        }
    }

    fn add(&mut self, node: NodeId, info: &MemberInfo) {
        let member = Member {
            node,
            peer: info.peer,
            storage_id: info.storage_id,
            role: info.role,
            state: MemberState::Alive,
            since_ms: self.meta.time_ms,
        };
        let addrs = if info.role == Role::Master {
            info.addrs.clone()
        } else {
            Vec::new()
        };

        self.view
            .put(MEMBER_PEERS, info.peer.to_bytes(), records::encode(&node));
        self.meta.members += 1;
        self.save(MemberRow {
            member,
            addrs,
            draining: false,
            admitted: self.index,
        });
    }

    fn save(&mut self, row: MemberRow) {
        let node = row.member.node;
        self.view
            .put(MEMBERS, node_key(node), records::encode(&row));
        self.events.push(Event::MemberChanged { node });
    }

    /// After the log's time was set back, dates no member's state later than that. Otherwise a lost
    /// member would keep its copies and its vote.
    pub(super) fn rewind_members(&mut self) -> Result<(), StateError> {
        for (_, bytes) in self.view.range(MEMBERS, &[], None, usize::MAX)? {
            let mut row: MemberRow = records::decode(MEMBERS, &bytes)?;
            if row.member.state != MemberState::Removed && row.member.since_ms > self.meta.time_ms {
                row.member.since_ms = self.meta.time_ms;
                self.save(row);
            }
        }
        Ok(())
    }

    fn replace_with_tombstone(&mut self, mut row: MemberRow) {
        let Member { node, peer, .. } = row.member;
        row.member.state = MemberState::Removed;
        row.member.since_ms = self.meta.time_ms;
        row.addrs.clear();
        self.view
            .put(MEMBERS, node_key(node), records::encode(&row));
        self.view.delete(MEMBER_PEERS, peer.to_bytes());
        self.meta.members = self.meta.members.saturating_sub(1);
        self.events.push(Event::MemberRemoved { node, peer });
    }

    /// Changes a current member's record; writes nothing if the record stays equal.
    fn change(
        &mut self,
        node: NodeId,
        change: impl FnOnce(&mut MemberRow),
    ) -> Result<Reply, StateError> {
        let Some(row) =
            member_row(self.view, node)?.filter(|r| r.member.state != MemberState::Removed)
        else {
            return Ok(Reply::refused(
                Kind::NotFound,
                format!("{node} is not a member"),
            ));
        };

        let mut new = row.clone();
        change(&mut new);
        if new != row {
            if new.member.state != row.member.state {
                new.member.since_ms = self.meta.time_ms;
            }
            self.save(new);
        }
        Ok(self.done())
    }

    pub(super) fn set_role(&mut self, node: NodeId, role: Role) -> Result<Reply, StateError> {
        if role == Role::Leecher {
            return Ok(Reply::refused(
                Kind::Invalid,
                "cannot change a member's role to `leecher`; remove the member instead",
            ));
        }
        self.change(node, |row| row.member.role = role)
    }

    pub(super) fn set_draining(
        &mut self,
        node: NodeId,
        draining: bool,
    ) -> Result<Reply, StateError> {
        self.change(node, |row| {
            row.draining = draining;
            if row.member.state != MemberState::Lost {
                row.member.state = if draining {
                    MemberState::Draining
                } else {
                    MemberState::Alive
                };
            }
        })
    }

    pub(super) fn set_lost(&mut self, node: NodeId, lost: bool) -> Result<Reply, StateError> {
        self.change(node, |row| {
            row.member.state = match (lost, row.draining) {
                (true, _) => MemberState::Lost,
                (false, true) => MemberState::Draining,
                (false, false) => MemberState::Alive,
            }
        })
    }

    pub(super) fn remove(&mut self, node: NodeId) -> Result<Reply, StateError> {
        match member_row(self.view, node)? {
            None => {
                return Ok(Reply::refused(
                    Kind::NotFound,
                    format!("{node} is not a member"),
                ));
            }
            Some(row) if row.member.state == MemberState::Removed => {}
            Some(row) => self.replace_with_tombstone(row),
        }
        Ok(self.done())
    }
}
