//! Sans-IO: errors of users' topics.

use ipfs_kit_base::{HasKind, Kind};

use super::{
    MAX_TOPIC_BYTES, MAX_TOPICS, RESERVED_PREFIX,
    budget::{MESSAGES_PER_SECOND, MIB_PER_SECOND},
};
use crate::NetError;

#[derive(Debug, thiserror::Error)]
pub enum PubsubError {
    #[error(
        "topics that begin with `{RESERVED_PREFIX}` belong to the cluster; choose another name"
    )]
    Reserved,
    #[error("invalid topic name: expected 1 to {MAX_TOPIC_BYTES} bytes, got {bytes}")]
    Name { bytes: usize },
    #[error(
        "too many subscribed topics (the limit is {MAX_TOPICS}); list them with \
         `ipfs-kit pubsub ls`"
    )]
    TooManyTopics,
    #[error(
        "publish rate limit exceeded ({MESSAGES_PER_SECOND} messages or {MIB_PER_SECOND} MiB per \
         second); try again later"
    )]
    TooFast,
    #[error("this subscriber was too slow and has missed {count} messages; subscribe again")]
    Missed { count: u64 },
    #[error(transparent)]
    Net(Box<NetError>),
}

impl From<NetError> for PubsubError {
    fn from(error: NetError) -> Self {
        PubsubError::Net(Box::new(error))
    }
}

impl HasKind for PubsubError {
    fn kind(&self) -> Kind {
        match self {
            PubsubError::Reserved | PubsubError::Name { .. } => Kind::Invalid,
            PubsubError::TooManyTopics | PubsubError::TooFast | PubsubError::Missed { .. } => {
                Kind::Busy
            }
            PubsubError::Net(error) => error.kind(),
        }
    }
}
