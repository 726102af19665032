//! The uploads of a restore. Each ends in the cluster, under a lease, whatever its size.

use super::{Filler, Received, Result, Step, Supplier, Upload, UploadError, fill::Wanted, spread};
use crate::{
    base::{Cid, Kind},
    cluster::replication::Pool,
    content::AddOptions,
    node::Node,
};

/// A size of parts at which no DAG is split.
const WHOLE: u64 = 1 << 60;

impl Node {
    /// Returns the id of the new upload, and its first step.
    pub(in crate::node) async fn begin_restoring(
        &self,
        root: Cid,
        bytes: u64,
        pool: Pool,
    ) -> Result<(String, Step)> {
        let upload = Upload {
            root,
            bytes,
            options: AddOptions::default(),
            pool: Some(pool),
            base: None,
            version_of: None,
        };

        let node = self.clone();
        let (id, mut supplier, first_step) = self.uploads().open()?;
        self.tasks().spawn("upload", async move {
            let outcome = Box::pin(node.restore_root(&upload, &mut supplier)).await;
            supplier.finish(outcome);
        });
        Ok((id, first_step.await?))
    }

    async fn restore_root(&self, upload: &Upload, supplier: &mut Supplier) -> Result<Step> {
        let needs_member = || UploadError::new(Kind::Conflict, "only a master restores a backup");
        let cluster = self.as_member().ok_or_else(needs_member)?;

        let streaming = self.streaming(upload.bytes, upload.pool, false).await?;
        let part_bytes = streaming.map_or(WHOLE, |streaming| streaming.part_bytes);
        let wanted = Wanted {
            cid: upload.root,
            bytes: upload.bytes,
            base: None,
        };

        let filler = Filler::new(self, supplier, true).with_big_blocks();
        let streamed = spread::stream(filler, cluster, upload, wanted, part_bytes);
        let warnings = match Box::pin(streamed).await? {
            Received::Streamed { warnings, .. } => warnings,
            Received::Whole(_) => Vec::new(),
        };
        Ok(Step::Done {
            lease_owner: None,
            warnings,
        })
    }
}
