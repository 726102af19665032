//! Deprecated names of 0.1.0. Each is re-exported where it was released.

use super::{
    client::{BitswapClient, ClientLimits, SessionId},
    message::{IncomingMessage, WantlistEntry},
    server::{BitswapServer, ReplyJob, SizedEntry},
};

#[doc(hidden)]
#[deprecated(note = "renamed to `WantlistEntry`")]
pub type Entry = WantlistEntry;
#[doc(hidden)]
#[deprecated(note = "renamed to `IncomingMessage`")]
pub type Incoming = IncomingMessage;
#[doc(hidden)]
#[deprecated(note = "renamed to `BitswapServer`")]
pub type Server = BitswapServer;
#[doc(hidden)]
#[deprecated(note = "renamed to `SizedEntry`")]
pub type Asked = SizedEntry;
#[doc(hidden)]
#[deprecated(note = "renamed to `ReplyJob`")]
pub type Job = ReplyJob;

impl BitswapClient {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `provider_found`")]
    pub fn named(&mut self, id: SessionId) {
        self.provider_found(id);
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `BitswapClient`")]
pub type Client = BitswapClient;
#[doc(hidden)]
#[deprecated(note = "renamed to `ClientLimits`")]
pub type Limits = ClientLimits;
