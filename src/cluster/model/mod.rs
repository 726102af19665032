//! Sans-IO: the cluster's data types: ids, certificates, join tokens, task specs, receipts,
//! members, pins.
//!
//! Invariants: a certificate, spec or receipt is trusted only after its `verify` succeeded against
//! the cluster id. Signatures cover a tag of the type and the CBOR of the parsed value, so that
//! none is valid for another type. Start with [`cert`].

pub mod alerts;
pub mod batch;
pub mod bundle;
pub mod cert;
pub mod clocks;
pub mod cluster_error;
pub mod error;
pub mod handlers;
pub mod id;
pub mod member;
pub mod needs;
pub mod pin;
pub mod progress;
pub mod receipt;
pub mod refusal;
pub mod reports;
pub mod resources;
pub mod round_trip;
pub mod secret;
pub mod setting;
pub mod spec;
pub(crate) mod steady_time;
pub mod store_usage;
pub mod task;
pub mod timing;
pub mod token;
mod upgrade;
pub mod value;
pub mod view;

pub use cert::{Certificate, ClusterKey, Subject};
pub use cluster_error::refused;
pub use cluster_error::{ClusterError, storage};
pub(crate) use error::IdError;
pub use error::{CertError, SpecError, TokenError};
pub use id::{ClusterId, TaskId};
pub use member::{MasterInfo, Member, MemberInfo, MemberState};
pub use needs::Needs;
pub use pin::PinRecord;
pub use receipt::{Receipt, ReceiptBody};
pub use spec::{SignedSpec, TaskSpec};
pub use task::{Fence, Outcome, TaskRecord, TaskState};
pub use token::Token;
pub use value::{TaskValue, ValueError};

/// Decodes a value, and checks that encoding and decoding it again gives the same value.
#[cfg(any(fuzzing, test))]
pub(crate) fn check_round_trip<
    T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug,
>(
    bytes: &[u8],
) -> Option<T> {
    use ipfs_kit_base::cbor;
    let value: T = cbor::from_slice(bytes, 128 * 1024).ok()?;
    let again: T =
        cbor::from_slice(&cbor::to_vec(&value), 256 * 1024).expect("what was written is read");
    assert_eq!(again, value);
    Some(value)
}
