//! Deprecated names of 0.1.0. Each is re-exported where it was released.

use super::{
    client::{BitswapClient, ClientLimits, SessionId},
    message::{IncomingMessage, WantlistEntry},
    server::{BitswapServer, ReplyJob, SizedEntry},
};

renamed!(Entry => WantlistEntry);
renamed!(Incoming => IncomingMessage);
renamed!(Server => BitswapServer);
renamed!(Asked => SizedEntry);
renamed!(Job => ReplyJob);

impl BitswapClient {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `provider_found`")]
    pub fn named(&mut self, id: SessionId) {
        self.provider_found(id);
    }
}

renamed!(Client => BitswapClient);
renamed!(Limits => ClientLimits);
