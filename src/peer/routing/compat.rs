//! Deprecated names of 0.1.0. Each is re-exported where it was released.

use super::{
    CandidateSource, Observation, find::CandidateFilter, provide::ProvideQueue, rank::PeerStatus,
    reputation::ReputationTable, reputation_store::ReputationStore,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `CandidateFilter`")]
pub type Merge<T> = CandidateFilter<T>;
renamed!(Queue => ProvideQueue);
renamed!(Standing => PeerStatus);
renamed!(Deed => Observation);
renamed!(Book => ReputationTable);
renamed!(Ledger => ReputationStore);
renamed!(Source => CandidateSource);
