//! Deprecated names of 0.1.0. Each is re-exported where it was released.

use super::{
    client::{BitswapClient, ClientLimits, SessionId},
    message::{IncomingMessage, WantlistEntry},
    server::{BitswapServer, ReplyJob, SizedEntry},
};

crate::base::renamed!(Entry => WantlistEntry);
crate::base::renamed!(Incoming => IncomingMessage);
crate::base::renamed!(Server => BitswapServer);
crate::base::renamed!(Asked => SizedEntry);
crate::base::renamed!(Job => ReplyJob);

impl BitswapClient {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `provider_found`")]
    pub fn named(&mut self, id: SessionId) {
        self.provider_found(id);
    }
}

crate::base::renamed!(Client => BitswapClient);
crate::base::renamed!(Limits => ClientLimits);
