//! Tells routing what this node provides, and where content is. ADR 68 says who learns of what.

use ipfs_kit_base::{Cid, PeerId, dag::parts::is_manifest};
use ipfs_kit_net::Audience;

use super::{Content, ContentError};

impl Content {
    /// The same content for versions, tasks and jobs: what it adds is announced to members only.
    #[doc(hidden)]
    pub fn for_members(&self) -> Self {
        Content {
            audience: Audience::Members,
            ..self.clone()
        }
    }

    /// Names a peer that may have `root`, in case it has to be fetched.
    #[doc(hidden)]
    pub fn hint(&self, root: &Cid, peer: PeerId) {
        if let Some(routing) = &self.routing {
            routing.hint(root, peer, Vec::new());
        }
    }

    /// Records that `root` is a version or a result, for which only members are to be asked.
    #[doc(hidden)]
    pub fn withhold(&self, root: &Cid) {
        if let Some(routing) = &self.routing {
            routing.withhold(root);
        }
    }

    /// Announces a root to the routing system, if there is one.
    pub async fn announce(&self, root: &Cid) {
        self.announce_to(self.audience, root).await;
    }

    async fn announce_to(&self, audience: Audience, root: &Cid) {
        if let Some(routing) = &self.routing {
            routing.provide(root, audience).await;
        }
    }

    /// Announces the root of a pin: to everyone if the pin is published.
    pub(super) async fn announce_pin(&self, root: &Cid) {
        let audience = match self.repo.pins().get(root) {
            Ok(Some(pin)) if pin.is_published() => Audience::Everyone,
            _ => Audience::Members,
        };
        self.announce_to(audience, root).await;
    }

    /// Like [`Content::announce`], but may be delayed by some seconds. For content that other nodes
    /// already provide.
    #[doc(hidden)]
    pub async fn announce_later(&self, root: &Cid) {
        if let Some(routing) = &self.routing {
            routing.provide_later(root, self.audience).await;
        }
    }

    /// Announces this member's copy of a cluster pin.
    #[doc(hidden)]
    pub async fn announce_copy(&self, root: Cid) {
        if let Some(routing) = &self.routing {
            routing
                .provide_copy(root, self.cids_of_copy(root).await)
                .await;
        }
    }

    /// The CIDs that are announced for a copy. Peers outside the cluster do not know the manifest
    /// of a part, and search for its links.
    #[doc(hidden)]
    pub async fn cids_of_copy(&self, root: Cid) -> Vec<Cid> {
        let mut cids = vec![root];
        if is_manifest(&root)
            && let Ok(Some(links)) = self.repo.blocks().links(&root).await
        {
            cids.extend(links);
        }
        cids
    }

    /// Announces a root to everyone, now and for as long as this node stores its block.
    #[doc(hidden)]
    pub async fn publish(&self, root: Cid) -> Result<(), ContentError> {
        self.repo.pins().share(root).await?;
        self.announce_to(Audience::Everyone, &root).await;
        Ok(())
    }
}
