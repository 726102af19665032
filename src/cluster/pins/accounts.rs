//! Pin requests belong to the name of a token, and each member creates tokens of its own. So the
//! leader records which member's token has a name, and refuses it to the others.

use super::{PinTracker, server::check_role};
use crate::base::{Kind, PeerId};
use crate::cluster::link::LOG_TIMEOUT;
use crate::cluster::model::{Certificate, ClusterError, refused, storage};
use crate::cluster::state::{ROWS_LEVEL, rows::Table};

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

    tracker.require_level(ROWS_LEVEL).await?;
    let updating = tracker
        .link
        .update::<Accounts, _>(name, LOG_TIMEOUT, |holder, _| {
            let other = holder.filter(|peer| *peer != from.peer && state.is_member(peer));
            *holder = other.or(wanted);
            Ok(other)
        });
    Box::pin(updating).await
}
