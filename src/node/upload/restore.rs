//! The uploads of a restore. Each ends in the cluster, under a lease, whatever its size.

use ipfs_kit_base::{Cid, Kind};
use ipfs_kit_cluster::Pool;
use ipfs_kit_ipfs::content::AddOptions;
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Audience;

use super::{
    Filler, Received, Result, Step, Supplier, Upload, UploadError,
    fill::Wanted,
    leases::{Leases, Presence},
    spread,
    window::Window,
};
use crate::Node;

/// A size of parts at which no DAG is split.
const WHOLE: u64 = 1 << 60;

impl Node {
    /// Returns the id of the new upload, and its first step. Several roots are stored whole, and
    /// share the lease of the first.
    pub(crate) async fn begin_restoring(
        &self,
        roots: Vec<(Cid, u64)>,
        pool: Pool,
    ) -> Result<(String, Step)> {
        let roots = Vec::from_iter(roots.into_iter().map(|(cid, bytes)| Wanted {
            cid,
            bytes,
            base: None,
        }));

        let node = self.clone();
        let (id, mut supplier, first_step) = self.uploads().open()?;
        self.tasks().spawn("upload", async move {
            let outcome = Box::pin(node.restore_roots(&roots, pool, &mut supplier)).await;
            supplier.finish(outcome.map(|warnings| Step::Done {
                lease_owner: None,
                warnings,
            }));
        });
        Ok((id, first_step.await?))
    }

    /// Returns warnings.
    async fn restore_roots(
        &self,
        roots: &[Wanted],
        pool: Pool,
        supplier: &mut Supplier,
    ) -> Result<Vec<String>> {
        let needs_member = || UploadError::new(Kind::Conflict, "only a master restores a backup");
        let cluster = self.as_member().ok_or_else(needs_member)?;

        let filler = Filler::new(self, supplier, true).with_big_blocks();
        match roots {
            [] => Err(UploadError::new(Kind::Invalid, "the upload has no root")),
            [root] => Box::pin(restore_root(filler, cluster, root.clone(), pool)).await,
            _ => Box::pin(restore_small_roots(filler, cluster, roots, pool)).await,
        }
    }
}

async fn restore_root<'a>(
    filler: Filler<'a>,
    cluster: &'a Cluster,
    root: Wanted,
    pool: Pool,
) -> Result<Vec<String>> {
    let upload = Upload {
        audience: Audience::Members,
        root: root.cid,
        bytes: root.bytes,
        options: AddOptions::default(),
        pool: Some(pool),
        base: None,
        version_of: None,
    };

    let streaming = filler.node.streaming(root.bytes, Some(pool), false).await?;
    let part_bytes = streaming.map_or(WHOLE, |streaming| streaming.part_bytes);
    let streamed = spread::stream(filler, cluster, &upload, root, part_bytes);
    Ok(match Box::pin(streamed).await? {
        Received::Streamed { warnings, .. } => warnings,
        Received::Whole(_) => Vec::new(),
    })
}

/// Takes the steps of [`spread::stream`] for roots that need no parts, each step for all at once.
async fn restore_small_roots(
    mut filler: Filler<'_>,
    cluster: &Cluster,
    roots: &[Wanted],
    pool: Pool,
) -> Result<Vec<String>> {
    let content = filler.node.content();
    let mut leases = Leases::new(cluster, roots[0].cid, Some(pool));
    let mut window = Window::new(filler.node, cluster);

    let presences = leases.require(&cids_of(roots)).await?;
    let mut lacking = Vec::new();
    for (root, presence) in roots.iter().zip(&presences) {
        if matches!(presence, Presence::Absent | Presence::Lacking) {
            lacking.push(root.clone());
            continue;
        }

        // The pin or the version that follows reads the root.
        for peer in Box::pin(cluster.locate(root.cid)).await?.peers {
            content.hint(&root.cid, peer);
        }
    }

    let sizes = lacking.iter().map(|root| root.bytes);
    let admitting = window.admit(sizes.fold(0, u64::saturating_add));
    filler.supplier.while_waiting(admitting).await?;

    let cids = cids_of(&lacking);
    let _holds = content.hold_all(&cids).await?;
    Box::pin(filler.fill_spare(lacking)).await?;
    content.repo().blocks().sync().await?;

    leases.take(&cids).await?;
    if presences.contains(&Presence::Lacking) {
        Box::pin(cluster.retry_pins()).await?;
    }

    for (root, presence) in roots.iter().zip(presences) {
        if presence != Presence::Copied {
            window.push(root.cid, root.bytes);
        }
    }
    filler.supplier.while_waiting(window.drain()).await?;
    Ok(Vec::from_iter(window.warning()))
}

fn cids_of(roots: &[Wanted]) -> Vec<Cid> {
    roots.iter().map(|root| root.cid).collect()
}
