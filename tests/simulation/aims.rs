//! Faults that strike while work is under way. Those at random times seldom do, since most work
//! takes a second.

use std::cell::RefCell;

use tokio::sync::oneshot;

use crate::{
    chance::Chance,
    faults::{self, Fault},
    member::Member,
    world::World,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Moment {
    /// The member runs an attempt of a task.
    Attempt,
    /// The member is the only source of a new pin.
    Upload,
    /// The member leads, and has just committed a change.
    Change,
}

/// The moment that the next aimed fault waits for. It gets the host of its victim.
#[derive(Default)]
pub struct Aim(RefCell<Option<(Moment, oneshot::Sender<usize>)>>);

impl Aim {
    pub fn is_at(&self, moment: Moment) -> bool {
        matches!(*self.0.borrow(), Some((awaited, _)) if awaited == moment)
    }

    /// Tells that a moment has come for this member.
    pub fn offer(&self, moment: Moment, member: &Member) {
        if self.is_at(moment)
            && !member.is_victim.get()
            && let Some((_, victim)) = self.0.take()
        {
            let _ = victim.send(member.host);
        }
    }
}

/// Aims one fault after another, until the run closes.
pub async fn run(world: &World, mut chance: Chance) {
    let mut moments = vec![Moment::Attempt, Moment::Attempt, Moment::Upload];
    if world.masters().len() > 1 {
        moments.extend([Moment::Change; 2]);
    }

    let longest_pause = 60.max(world.plan.duration.as_secs() / 20);
    while world.pause(chance.seconds(5, longest_pause)).await {
        let moment = chance.pick(&moments);
        let (sender, host) = oneshot::channel();
        world.aim.0.replace(Some((moment, sender)));
        let Some(Ok(host)) = world.closing.run_until_cancelled(host).await else {
            return;
        };

        let victim = &world.members[host];
        let fault = match moment {
            // Only a member that lives on can say something outdated.
            Moment::Attempt | Moment::Change => Fault::Isolation,
            Moment::Upload => chance.pick(&[Fault::Crash, Fault::Freeze, Fault::Isolation]),
        };
        if !victim.is_victim.get() {
            note!("aiming at the moment {moment:?}");
            // Longer than a lease and an election.
            let duration = chance.seconds(15, 40);
            faults::strike(world, fault, victim, duration, &mut chance).await;
        }
    }
}
