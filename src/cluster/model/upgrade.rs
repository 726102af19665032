//! Sans-IO: release 0.3.0 tells the causes of errors apart by their texts, and sends no other sign.

use ipfs_kit_base::{Kind, NodeId, id_text};

use super::cluster_error::{Cause, MemberName, WireError};

/// How the refusal of a removed member ends.
pub(super) const REMOVED: &str = " was removed from the cluster";
/// How the refusal of a certificate with another key begins.
const OTHER_KEY: &str = "the certificate belongs to cluster ";

pub(super) fn cause_in_text(error: &WireError) -> Option<Cause> {
    if error.kind != Kind::Denied {
        return None;
    }
    if error.message.starts_with(OTHER_KEY) {
        return Some(Cause::OtherKey);
    }

    let member = error.message.strip_suffix(REMOVED)?;
    Some(Cause::Removed(match member.strip_prefix("member ") {
        Some(node) => {
            let (epoch, index) = node.split_once('.')?;
            MemberName::Node(NodeId::new(epoch.parse().ok()?, index.parse().ok()?))
        }
        None => MemberName::Peer(id_text::decode(member).ok()?),
    }))
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::PeerId;

    use super::*;
    use crate::model::{CertError, ClusterError, ClusterKey};

    #[test]
    fn causes_are_sent_as_codes_and_as_the_texts_of_the_previous_release() {
        let [expected, found] = [1, 2].map(|seed| ClusterKey::from_seed([seed; 32]).id());
        let removed = |member| ClusterError::Removed { member };

        for error in [
            removed(MemberName::Peer(PeerId::random())),
            removed(MemberName::Node(NodeId::new(2, 7))),
            ClusterError::Certificate(CertError::Foreign { expected, found }),
        ] {
            let sent = error.to_wire();
            assert!(sent.cause.is_some());
            assert_eq!(cause_in_text(&sent), sent.cause);

            let reworded = WireError {
                message: "other words".into(),
                ..sent.clone()
            };
            assert_eq!(ClusterError::from(reworded).to_wire().cause, sent.cause);
        }
    }
}
