//! Deprecated names of 0.1.0. Each is re-exported where it was released.

use super::{
    CandidateSource, Observation, find::CandidateFilter, provide::ProvideQueue, rank::PeerStatus,
    reputation::ReputationTable, reputation_store::ReputationStore,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `CandidateFilter`")]
pub type Merge<T> = CandidateFilter<T>;
crate::base::renamed!(Queue => ProvideQueue);
crate::base::renamed!(Standing => PeerStatus);
crate::base::renamed!(Deed => Observation);
crate::base::renamed!(Book => ReputationTable);
crate::base::renamed!(Ledger => ReputationStore);
crate::base::renamed!(Source => CandidateSource);
