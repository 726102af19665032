//! Deprecated names of 0.1.0. Each is re-exported where it was released.

use super::{
    CandidateSource, Observation, find::CandidateFilter, provide::ProvideQueue, rank::PeerStatus,
    reputation::ReputationTable, reputation_store::ReputationStore,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `CandidateFilter`")]
pub type Merge<T> = CandidateFilter<T>;
#[doc(hidden)]
#[deprecated(note = "renamed to `ProvideQueue`")]
pub type Queue = ProvideQueue;
#[doc(hidden)]
#[deprecated(note = "renamed to `PeerStatus`")]
pub type Standing = PeerStatus;
#[doc(hidden)]
#[deprecated(note = "renamed to `Observation`")]
pub type Deed = Observation;
#[doc(hidden)]
#[deprecated(note = "renamed to `ReputationTable`")]
pub type Book = ReputationTable;
#[doc(hidden)]
#[deprecated(note = "renamed to `ReputationStore`")]
pub type Ledger = ReputationStore;
#[doc(hidden)]
#[deprecated(note = "renamed to `CandidateSource`")]
pub type Source = CandidateSource;
