//! Sans-IO: the cluster's data types: ids, certificates, join tokens, task specs, receipts,
//! members, pins.
//!
//! Invariants: a certificate, spec or receipt is trusted only after its `verify` succeeded against
//! the cluster id. Signatures cover a tag of the type and the CBOR of the parsed value, so that
//! none is valid for another type. Start with [`cert`].

#[doc(hidden)]
pub mod alerts;
pub(crate) mod batch;
#[doc(hidden)]
pub mod bundle;
#[doc(hidden)]
pub mod cert;
#[doc(hidden)]
pub mod clocks;
#[doc(hidden)]
pub mod cluster_error;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod handlers;
#[doc(hidden)]
pub mod id;
#[doc(hidden)]
pub mod member;
pub mod needs;
#[doc(hidden)]
pub mod pin;
pub(crate) mod progress;
#[doc(hidden)]
pub mod receipt;
pub(crate) mod refusal;
#[doc(hidden)]
pub mod reports;
pub mod resources;
pub(crate) mod round_trip;
#[doc(hidden)]
pub mod secret;
pub(crate) mod setting;
#[doc(hidden)]
pub mod spec;
pub(crate) mod steady_time;
#[doc(hidden)]
pub mod store_usage;
#[doc(hidden)]
pub mod task;
pub(crate) mod timing;
pub mod token;
#[doc(hidden)]
pub mod view;

pub use cert::{Certificate, ClusterKey, Subject};
pub(crate) use cluster_error::refused;
#[doc(hidden)]
pub use cluster_error::{ClusterError, storage};
pub use error::{CertError, IdError, SpecError, TokenError};
pub use id::{ClusterId, TaskId};
pub use member::{MasterInfo, Member, MemberInfo, MemberState};
pub use needs::Needs;
pub use pin::PinRecord;
pub use receipt::{Receipt, ReceiptBody};
pub use spec::{SignedSpec, TaskSpec};
pub use task::{Fence, Outcome, TaskRecord, TaskState};
pub use token::Token;

/// Decodes a value, and checks that encoding and decoding it again gives the same value.
#[cfg(any(fuzzing, test))]
pub(super) fn check_round_trip<
    T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug,
>(
    bytes: &[u8],
) -> Option<T> {
    use crate::base::cbor;
    let value: T = cbor::from_slice(bytes, 128 * 1024).ok()?;
    let again: T =
        cbor::from_slice(&cbor::to_vec(&value), 256 * 1024).expect("what was written is read");
    assert_eq!(again, value);
    Some(value)
}
