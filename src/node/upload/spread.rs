//! Passes a large DAG to the cluster part by part. A node is spread when all of its parts are
//! leased.

use ipfs_kit_base::{
    Block, Cid, Kind, LinkedBlock,
    dag::{
        self,
        parts::{self, Part},
    },
};
use ipfs_kit_member::Cluster;

use super::{
    Received, Result, Upload, UploadError,
    fill::{Filler, Wanted, check_pending},
    leases::{Leases, Presence},
    window::Window,
};

/// The depth below which parts are not split again, as in the cluster.
const MAX_DEPTH: usize = 48;

/// A block and its links.
struct Branch {
    block: Block,
    links: Vec<Wanted>,
}

impl Branch {
    /// The links with the sizes that the block declares, by which every member cuts it.
    fn sized_links(&self) -> Result<Vec<(Cid, u64)>> {
        Ok(parts::sized_links(self.block.cid(), self.block.data())?)
    }
}

/// A node whose parts are being sent.
struct OpenNode {
    branch: Branch,
    parts: Vec<Part>,
    /// The parts that the cluster lacks, the next one last.
    unsent: Vec<(Part, Presence)>,
}

struct Streamer<'a> {
    filler: Filler<'a>,
    cluster: &'a Cluster,
    leases: Leases<'a>,
    window: Window<'a>,
    part_bytes: u64,
    /// The nodes whose parts are being sent, from the root down.
    open: Vec<OpenNode>,
}

/// Passes the DAG of `root` to the cluster in parts of about `part_bytes`.
pub(super) async fn stream<'a>(
    filler: Filler<'a>,
    cluster: &'a Cluster,
    upload: &Upload,
    root: Wanted,
    part_bytes: u64,
) -> Result<Received> {
    let leases = Leases::new(cluster, root.cid, upload.pool);
    let window = Window::new(filler.node, cluster);
    let mut streamer = Streamer {
        filler,
        cluster,
        leases,
        window,
        part_bytes,
        open: Vec::new(),
    };

    // A push waits for the copies itself, unless it is told not to.
    let outcome = Box::pin(streamer.run(root, upload.version_of.is_none())).await;
    let lease_owner = streamer.leases.owner;
    match outcome {
        Ok(()) => Ok(Received::Streamed {
            lease_owner,
            warnings: Vec::from_iter(streamer.window.warning()),
        }),
        Err(UploadError { kind, message }) => Err(UploadError::new(
            kind,
            format!(
                "{message}. The cluster keeps the finished parts for a day: run the command again \
                 to continue, or remove them with \
                 `ipfs-kit cluster pin rm --owner {lease_owner} --all`"
            ),
        )),
    }
}

impl Streamer<'_> {
    async fn run(&mut self, root: Wanted, waits_for_copies: bool) -> Result<()> {
        let cid = root.cid;
        let whole = Part {
            root: cid,
            first: 0,
            count: 1,
            bytes: root.bytes,
        };
        if let Some((_, presence)) = self.lacking(&[whole]).await?.pop() {
            Box::pin(self.send(root, None, presence)).await?;
        }

        while let Some(mut node) = self.open.pop() {
            self.leases.renew_if_due().await?;
            let Some((part, presence)) = node.unsent.pop() else {
                self.leases
                    .spread(*node.branch.block.cid(), node.parts)
                    .await?;
                continue;
            };

            let (wanted, branch) = content_of(&node.branch, &part)?;
            self.open.push(node);
            Box::pin(self.send(wanted, branch, presence)).await?;
        }

        if waits_for_copies {
            // The root too, as a holder may have cut it into other parts meanwhile.
            self.window.push(cid, 0);
            self.filler
                .supplier
                .while_waiting(self.window.drain())
                .await?;
        }

        // The pin or the push that follows reads the root.
        for peer in Box::pin(self.cluster.locate(cid)).await?.peers {
            self.filler.node.content().hint(&cid, peer);
        }
        Ok(())
    }

    /// The parts that have to be sent, in reverse order.
    async fn lacking(&mut self, parts: &[Part]) -> Result<Vec<(Part, Presence)>> {
        let roots: Vec<Cid> = parts.iter().map(|part| part.root).collect();
        let presences = self.leases.require(&roots).await?;

        let mut lacking: Vec<(Part, Presence)> = Vec::new();
        for (part, presence) in parts.iter().zip(presences) {
            match presence {
                Presence::Copied => {}
                Presence::Weak => self.window.push(part.root, 0),
                _ if lacking.iter().any(|(earlier, _)| earlier.root == part.root) => {}
                Presence::Absent | Presence::Lacking => lacking.push((*part, presence)),
            }
        }

        lacking.reverse();
        Ok(lacking)
    }

    /// Leases a part, or opens it if it has to be split. `branch` is the part's root block; `None`
    /// if that has to come from the client.
    async fn send(
        &mut self,
        wanted: Wanted,
        mut branch: Option<Branch>,
        presence: Presence,
    ) -> Result<()> {
        // A list of parts that is in the log stays, so those are the ones to repair.
        let mut parts = Vec::new();
        if presence == Presence::Lacking {
            let location = Box::pin(self.cluster.locate(wanted.cid)).await?;
            parts.extend(location.parts.into_iter().map(|located| located.part));
        }

        if (wanted.bytes > 2 * self.part_bytes || !parts.is_empty()) && self.open.len() < MAX_DEPTH
        {
            if branch.is_none() {
                let block = self.filler.block(wanted.cid).await?.block;
                branch = Some(Branch {
                    links: self.filler.links(&wanted, &block).await?,
                    block,
                });
            }
            if let Some(branch) = branch.take_if(|branch| !branch.links.is_empty()) {
                return self.open_node(branch, parts).await;
            }
        }

        self.lease(wanted, branch).await?;
        if presence == Presence::Lacking {
            Box::pin(self.cluster.retry_pins()).await?;
        }
        Ok(())
    }

    async fn open_node(&mut self, branch: Branch, mut parts: Vec<Part>) -> Result<()> {
        if parts.is_empty() {
            parts = parts::cut(branch.block.cid(), &branch.sized_links()?, self.part_bytes);
        }

        let unsent = self.lacking(&parts).await?;
        self.open.push(OpenNode {
            branch,
            parts,
            unsent,
        });
        check_pending(self.open.iter().map(|node| node.branch.links.len()).sum())
    }

    /// Completes a part on this node, and gives it to the cluster.
    async fn lease(&mut self, wanted: Wanted, branch: Option<Branch>) -> Result<()> {
        let Wanted { cid, bytes, .. } = wanted;
        let content = self.filler.node.content();
        self.filler
            .supplier
            .while_waiting(self.window.admit(bytes))
            .await?;

        let _hold = content.hold(cid).await?;
        match branch {
            None => Box::pin(self.filler.fill(wanted)).await?,
            Some(Branch { block, links }) => {
                let linked = dag::links(block.cid(), block.data())?;
                let node_alone = self.node_alone(&linked)?;
                Box::pin(self.filler.fill_below(
                    LinkedBlock {
                        block,
                        links: linked,
                    },
                    links,
                ))
                .await?;
                content
                    .repo()
                    .blocks()
                    .put(Vec::from_iter(node_alone))
                    .await?;
            }
        }
        content.repo().blocks().sync().await?;

        self.leases.take(&[cid]).await?;
        self.window.push(cid, bytes);
        Ok(())
    }

    /// The block of the innermost open node, if a manifest with these links keeps it.
    fn node_alone(&self, links: &[Cid]) -> Result<Option<LinkedBlock>> {
        let block = self.open.last().map(|node| &node.branch.block);
        let kept = block.filter(|block| *links == [parts::block_alone(block.cid())]);
        Ok(kept
            .map(|block| dag::with_links(block.clone(), None))
            .transpose()?)
    }
}

/// A part of `node`, and its root if this node can build that.
fn content_of(node: &Branch, part: &Part) -> Result<(Wanted, Option<Branch>)> {
    let cid = node.block.cid();
    let mismatch = || {
        UploadError::new(
            Kind::Corrupt,
            format!("the cluster's parts of {cid} do not match its links"),
        )
    };
    let first = part.first as usize;
    let links = node
        .links
        .get(first..first + part.count as usize)
        .ok_or_else(mismatch)?;

    let block = match links {
        [only] if only.cid == part.root => return Ok((only.clone(), None)),
        [] if part.root == parts::block_alone(cid) => {
            dag::with_links(node.block.clone(), None)?.block
        }
        _ => parts::manifest(cid, &node.sized_links()?, part).ok_or_else(mismatch)?,
    };
    Ok((
        Wanted {
            cid: part.root,
            bytes: part.bytes,
            base: None,
        },
        Some(Branch {
            block,
            links: links.to_vec(),
        }),
    ))
}
