//! [`Names`]: the library's form of `ipfs-kit name` and `ipfs-kit key`.

use std::time::Duration;

use ipfs_kit_server::http::{
    model::dag::PathReply,
    rpc::{
        key::{KeyReply, KeysReply},
        name::PublishReply,
    },
};

use crate::{Client, ClientError, routes};

/// Publishes and resolves IPNS names. See `examples/11_names_and_gateway.rs`.
///
/// A token needs the scope `read` to resolve, and `admin` for everything else.
#[derive(Clone)]
pub struct Names {
    pub(super) client: Client,
}

/// A key that signs the records of one IPNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Key {
    /// The key's local name. The node's own key is `self`.
    pub name: String,
    /// The IPNS name that it signs, such as `k51…`.
    pub id: String,
}

/// The result of [`Names::publish`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Published {
    /// The IPNS name, such as `k51…`.
    pub name: String,
    /// The path that the name points to.
    pub path: String,
    /// The number of DHT servers and routers that have accepted the record.
    pub copies: usize,
}

/// The options of [`Names::publish`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct PublishOptions {
    key: Option<String>,
    lifetime: Option<Duration>,
    ttl: Option<Duration>,
}

impl PublishOptions {
    /// Sets the key, by its name or ID. The default is the node's own.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets how long the record is valid. The default is 48 hours.
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = Some(lifetime);
        self
    }

    /// Sets how long readers may cache the record. The default is 5 minutes.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }
}

impl Names {
    /// Points a name to a CID or path, which must exist. The node republishes the record while it
    /// runs. Publishing does not pin the content.
    pub async fn publish(
        &self,
        path: &str,
        options: PublishOptions,
    ) -> Result<Published, ClientError> {
        let as_text = |duration: Duration| format!("{}ms", duration.as_millis());
        let lifetime = options.lifetime.map(as_text);
        let ttl = options.ttl.map(as_text);

        let mut query = vec![("arg", path)];
        for (name, value) in [
            ("key", &options.key),
            ("lifetime", &lifetime),
            ("ttl", &ttl),
        ] {
            if let Some(value) = value {
                query.push((name, value));
            }
        }

        let reply: PublishReply = self.client.call(routes::NAME_PUBLISH, &query).await?;
        Ok(Published {
            name: reply.name,
            path: reply.value,
            copies: reply.copies,
        })
    }

    /// Resolves an IPNS name or a DNSLink domain to a path that starts with `/ipfs/`.
    pub async fn resolve(&self, name: &str) -> Result<String, ClientError> {
        let reply: PathReply = self
            .client
            .call(routes::NAME_RESOLVE, &[("arg", name)])
            .await?;
        Ok(reply.path)
    }

    /// Creates an Ed25519 key, and with it a new IPNS name. Fails if `name` is in use.
    pub async fn create_key(&self, name: &str) -> Result<Key, ClientError> {
        self.client
            .call(routes::KEY_GEN, &[("arg", name)])
            .await
            .map(Key::from_reply)
    }

    /// Lists the node's keys.
    pub async fn keys(&self) -> Result<Vec<Key>, ClientError> {
        let reply: KeysReply = self.client.call(routes::KEY_LIST, &[]).await?;
        Ok(reply.keys.into_iter().map(Key::from_reply).collect())
    }

    /// Deletes a key. Its IPNS name can no longer be updated.
    pub async fn remove_key(&self, name: &str) -> Result<(), ClientError> {
        self.client
            .call(routes::KEY_RM, &[("arg", name)])
            .await
            .map(drop)
    }
}

impl Key {
    fn from_reply(KeyReply { name, id }: KeyReply) -> Self {
        Key { name, id }
    }
}
