//! Pin requests belong to the name of a token, and each member creates tokens of its own. So the
//! leader records which member's token has a name, and refuses it to the others.

use ipfs_kit_base::{Kind, PeerId};
use ipfs_kit_cluster::{
    link::LOG_TIMEOUT,
    model::{Certificate, ClusterError, refused, storage},
    state::rows::Table,
};

use super::{PinTracker, server::check_role};

const MAX_NAME_BYTES: usize = 255;

/// Maps each token name to the member that has claimed it. The claims of former members are void.
struct Accounts;

impl Table for Accounts {
    const NAME: &str = "pinning-accounts";
    type Row = PeerId;
}

/// Claims a token name for the caller, or releases it. If another member has claimed the name,
/// returns that member and changes nothing.
pub(super) async fn set(
    tracker: &PinTracker,
    from: &Certificate,
    name: &str,
    is_claimed: bool,
) -> Result<Option<PeerId>, ClusterError> {
    check_role(from)?;
    if name.len() > MAX_NAME_BYTES {
        return Err(refused(
            Kind::Invalid,
            format!("token name is too long: the limit is {MAX_NAME_BYTES} bytes"),
        ));
    }

    let state = tracker.raft.state();
    let wanted = is_claimed.then_some(from.peer);
    if state.row::<Accounts>(name).map_err(storage)? == wanted {
        return Ok(None);
    }

    let updating = tracker
        .link
        .update::<Accounts, _>(name, LOG_TIMEOUT, |holder, _| {
            let other = holder.filter(|peer| *peer != from.peer && state.is_member(peer));
            *holder = other.or(wanted);
            Ok(other)
        });
    Box::pin(updating).await
}
