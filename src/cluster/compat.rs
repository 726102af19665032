//! The paths and names of earlier releases. Nothing inside `cluster` uses them.

/// The former path of `link::rpc`.
pub mod rpc {
    pub use crate::cluster::link::rpc::*;
    renamed!(Ask => RpcRequest);
    renamed!(Answer => RpcResponse);
    renamed!(Newcomer => JoinRequest);
    renamed!(StatusAnswer => StatusResponse);
}

/// The types of the cluster's pins.
pub mod replication {
    pub use crate::cluster::link::pin_messages::CopyFailure;
    pub use crate::cluster::link::pin_messages::ReplicaState;
    pub use crate::cluster::{
        link::pin_messages::{PinState, PinStatus, PinsPage, ReplicaStatus},
        state::{PinId, group::Pool},
    };

    #[doc(hidden)]
    pub use crate::cluster::{link::pin_messages as wire, state::group};
}

/// The former path of `tasks::session`.
pub mod session {
    pub use crate::cluster::tasks::session::{client, server};

    /// The former path of `tasks::session::runner`.
    pub mod runner {
        pub use crate::cluster::{local::boot_ms, tasks::session::runner::*};
    }

    /// The former path of `link::session`.
    pub mod wire {
        pub use crate::cluster::link::session::*;
        renamed!(Up => ToLeader);
        renamed!(Down => ToWorker);
    }

    /// The former path of `tasks::session::outbox`.
    pub mod outbox {
        pub use crate::cluster::tasks::session::outbox::*;
        renamed!(Waiting => PendingOutcome);
    }
}

/// The leader's decisions as pure functions, each from its feature.
pub mod plan {
    pub use crate::cluster::{
        health::eviction_plan as eviction,
        membership::voters,
        model::{alerts, clocks, resources},
        pins::placement,
        tasks::plan::{lease, reliability},
    };

    /// The former path of `membership::detector`.
    pub mod health {
        pub use crate::cluster::membership::detector::*;
        impl FailureDetector {
            #[doc(hidden)]
            #[deprecated(note = "renamed to `status`")]
            pub fn standing(&self, node: crate::base::NodeId, now_ms: u64) -> MemberHealth {
                self.status(node, now_ms)
            }
        }
        renamed!(Standing => MemberHealth);
        renamed!(Health => FailureDetector);
        renamed!(Change => HealthChange);
    }

    /// The former path of `tasks::plan::scheduler`.
    pub mod scheduler {
        pub use crate::cluster::tasks::plan::scheduler::*;
        #[doc(hidden)]
        #[deprecated(note = "renamed to `TaskRequirements`")]
        pub type Want<'a> = TaskRequirements<'a>;
        renamed!(Choice => Placement);
    }

    /// The former promotion of learners.
    #[allow(deprecated)]
    pub mod growth {
        pub use super::voters::MAX_VOTERS;
        use crate::base::NodeId;

        /// A learner this many entries behind, or fewer, has caught up.
        #[deprecated(note = "an empty learner of a young log passes; use voters::CaughtUp")]
        pub const MAX_LAG: u64 = 1_000;

        /// A master that does not vote.
        #[deprecated(note = "use voters::Master")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Learner {
            /// The learner's node id.
            pub node: NodeId,
            /// The last index that the learner reported as applied; `None` if it does not respond.
            pub applied: Option<u64>,
        }

        /// The learners to promote: two that have caught up, the earliest admitted first, while
        /// fewer than [`MAX_VOTERS`] vote; one when a removal left an even number of voters.
        #[deprecated(note = "it replaces no voter that is lost; use voters::target_voters")]
        pub fn promote(voters: usize, learners: &[Learner], committed: u64) -> Vec<NodeId> {
            let wanted = match voters {
                0 => return Vec::new(),
                v if v >= MAX_VOTERS => return Vec::new(),
                v if v % 2 == 0 => 1,
                _ => 2,
            };

            let mut ready: Vec<NodeId> = learners
                .iter()
                .filter(|l| {
                    l.applied
                        .is_some_and(|applied| committed.saturating_sub(applied) <= MAX_LAG)
                })
                .map(|l| l.node)
                .collect();
            ready.sort_unstable();
            ready.truncate(wanted);

            if ready.len() == wanted {
                ready
            } else {
                Vec::new()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(deprecated)]

    use super::plan::growth::*;
    use crate::base::NodeId;

    fn learner(n: u64, applied: Option<u64>) -> Learner {
        Learner {
            node: NodeId(n),
            applied,
        }
    }

    #[test]
    fn voters_grow_in_pairs_and_stop_at_five() {
        let two = [learner(3, Some(10)), learner(2, Some(10))];

        assert_eq!(promote(1, &two, 10), vec![NodeId(2), NodeId(3)]);
        assert_eq!(promote(3, &two, 10), vec![NodeId(2), NodeId(3)]);
        assert!(
            promote(1, &two[..1], 10).is_empty(),
            "two voters tolerate no more than one"
        );
        assert!(promote(5, &two, 10).is_empty());
        assert!(promote(0, &two, 10).is_empty(), "nothing is known yet");
        assert_eq!(
            promote(2, &two, 10),
            vec![NodeId(2)],
            "one makes the number odd"
        );
        assert_eq!(promote(4, &two, 10), vec![NodeId(2)]);
    }

    #[test]
    fn a_silent_or_lagging_learner_waits() {
        let list = [
            learner(2, None),
            learner(3, Some(0)),
            learner(4, Some(5_000)),
        ];

        assert!(promote(1, &list, 5_000).is_empty());
        assert_eq!(promote(1, &list, 1_000), vec![NodeId(3), NodeId(4)]);

        // One that has applied more than this leader knows to be committed is not behind.
        assert_eq!(promote(1, &list[1..], 900), vec![NodeId(3), NodeId(4)]);
    }
}
