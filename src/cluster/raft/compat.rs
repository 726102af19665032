//! The names of earlier releases.

use super::link::{InboundStream, StreamKind};

renamed!(Lane => StreamKind);
renamed!(InboundLink => InboundStream);
