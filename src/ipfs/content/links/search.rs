//! [`DagSearch`]: finds blocks below many roots, and inspects the blocks that they share once.

use std::sync::Arc;

use ipfs_kit_base::Cid;

use super::{LinkWalk, Repeats};
use crate::content::{ContentError, cid_set::CidMap};

/// The caller's verdict on a block.
pub(in crate::content) enum Inspected<T> {
    /// The block is one of those searched for. The search does not continue below it.
    Found(T),
    /// The search continues with these links.
    Links(Vec<Cid>),
}

/// The findings at and below a block, if there are any. Blocks with the same findings share the
/// list.
type Findings<T> = Option<Arc<Vec<T>>>;

pub(in crate::content) struct DagSearch<T> {
    /// The blocks whose whole DAG has been searched.
    searched: CidMap<Findings<T>>,
    max_findings: usize,
}

impl<T: Clone> DagSearch<T> {
    /// A search that reports at most `max_findings` for a root.
    pub(in crate::content) fn new(max_findings: usize) -> Self {
        DagSearch {
            searched: CidMap::default(),
            max_findings,
        }
    }

    /// The findings at and below `root`, in depth-first order.
    pub(in crate::content) async fn below<F>(
        &mut self,
        root: Cid,
        inspect: impl Fn(Cid) -> F,
    ) -> Result<Vec<T>, ContentError>
    where
        F: Future<Output = Result<Inspected<T>, ContentError>>,
    {
        // Repeated links are queued too, so the usual limit could refuse a DAG that was accepted as
        // a pin.
        let mut walk = LinkWalk::new(Repeats::Visit).with_limit(usize::MAX);
        walk.add_root(root, 0);

        // The blocks from the root to the current one.
        let mut path = Vec::new();
        while let Some((cid, depth)) = walk.pop() {
            self.ascend(&mut path, depth);
            let findings = match self.searched.get(&cid).cloned() {
                Some(known) => known,
                None => match inspect(cid).await? {
                    Inspected::Found(finding) => Some(Arc::new(vec![finding])),
                    Inspected::Links(links) => {
                        walk.follow_noted(links.into_iter().map(|link| (link, depth + 1)))?;
                        None
                    }
                },
            };
            path.push((cid, findings));
            tokio::task::consume_budget().await;
        }

        self.ascend(&mut path, 0);
        Ok(self
            .searched
            .get(&root)
            .cloned()
            .flatten()
            .map(Arc::unwrap_or_clone)
            .unwrap_or_default())
    }

    /// Shortens the path to `depth`. The blocks that leave it are done, and pass their findings to
    /// their parents.
    fn ascend(&mut self, path: &mut Vec<(Cid, Findings<T>)>, depth: usize) {
        while path.len() > depth
            && let Some((cid, findings)) = path.pop()
        {
            match (path.last_mut(), &findings) {
                (Some((_, Some(parent))), Some(child)) => {
                    let remaining = self.max_findings.saturating_sub(parent.len());
                    Arc::make_mut(parent).extend(child.iter().take(remaining).cloned());
                }
                (Some((_, parent)), Some(_)) => parent.clone_from(&findings),
                _ => {}
            }
            self.searched.insert(&cid, findings);
        }
    }
}
