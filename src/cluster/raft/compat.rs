//! The names of earlier releases.

use super::link::{InboundStream, StreamKind};

crate::base::renamed!(Lane => StreamKind);
crate::base::renamed!(InboundLink => InboundStream);
