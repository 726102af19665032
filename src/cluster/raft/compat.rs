//! The names of earlier releases.

use super::link::{InboundStream, StreamKind};

#[doc(hidden)]
#[deprecated(note = "renamed to `StreamKind`")]
pub type Lane = StreamKind;
#[doc(hidden)]
#[deprecated(note = "renamed to `InboundStream`")]
pub type InboundLink = InboundStream;
