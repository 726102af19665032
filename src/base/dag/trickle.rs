//! Sans-IO: the trickle layout: a node has leaves first, then subtrees of growing depth, four of
//! each, so that sequential reads get data early.

use super::{
    DagError, ImportParams,
    file::{FileRoot, NO_ATTRIBUTES, join},
    unixfs::Attributes,
};
use crate::LinkedBlock;

/// Subtrees of the same depth per node, as in boxo.
const REPEAT: usize = 4;

/// The incomplete nodes, the root first.
#[derive(Debug)]
pub(super) struct Trickle {
    open: Vec<OpenNode>,
}

#[derive(Debug)]
struct OpenNode {
    children: Vec<FileRoot>,
    /// Exclusive limit of the depth of this node's subtrees; `None` for the root.
    limit: Option<usize>,
    /// The number of subtrees started so far.
    subtrees: usize,
}

impl OpenNode {
    fn new(limit: Option<usize>) -> Self {
        OpenNode {
            children: Vec::new(),
            limit,
            subtrees: 0,
        }
    }
}

impl Trickle {
    pub(super) fn new() -> Self {
        Trickle {
            open: vec![OpenNode::new(None)],
        }
    }

    /// Adds the next leaf; complete nodes are added to `out`.
    pub(super) fn push(
        &mut self,
        params: &ImportParams,
        leaf: FileRoot,
        out: &mut Vec<LinkedBlock>,
    ) -> Result<(), DagError> {
        while let Some(node) = self.open.last_mut() {
            if node.children.len() < params.max_file_links {
                node.children.push(leaf);
                break;
            }

            let depth = node.subtrees / REPEAT + 1;
            if node.limit.is_none_or(|limit| depth < limit) {
                node.subtrees += 1;
                self.open.push(OpenNode::new(Some(depth)));
            } else {
                self.close(params, out)?;
            }
        }
        Ok(())
    }

    /// Completes the innermost node, which is not the root, and adds it to its parent.
    fn close(&mut self, params: &ImportParams, out: &mut Vec<LinkedBlock>) -> Result<(), DagError> {
        if let Some(node) = self.open.pop() {
            let node = join(params, node.children, NO_ATTRIBUTES, out)?;
            if let Some(parent) = self.open.last_mut() {
                parent.children.push(node);
            }
        }
        Ok(())
    }

    /// Adds the remaining nodes to `out`; returns the root, which has the file's attributes.
    pub(super) fn finish(
        mut self,
        params: &ImportParams,
        attributes: &Attributes,
        out: &mut Vec<LinkedBlock>,
    ) -> Result<FileRoot, DagError> {
        while self.open.len() > 1 {
            self.close(params, out)?;
        }

        let children = self
            .open
            .pop()
            .map(|node| node.children)
            .unwrap_or_default();
        join(params, children, attributes, out)
    }
}
