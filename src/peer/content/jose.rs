//! Warns that pins and exports end at a DAG-JOSE block, whose payload [`crate::dag::links`] omits.

use std::sync::Once;

use crate::{base::Cid, dag::codec::DAG_JOSE};

/// Logs the first DAG-JOSE block of any pin or export. A signed log may have millions.
pub(super) fn warn_if_jose(cid: &Cid) {
    static WARNED: Once = Once::new();

    if cid.codec() == DAG_JOSE.code() {
        WARNED.call_once(|| {
            warn!(
                "a pin or an export includes dag-jose blocks, whose linked payloads are not \
                 fetched, copied or exported; also pin or export each, such as `{cid}/link`. This \
                 is logged once"
            );
        });
    }
}
