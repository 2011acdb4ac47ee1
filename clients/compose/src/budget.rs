//! The limit on the memory of a stack. A few lines of aliases, variables or references to other
//! files could fill any memory, so everything that is read or copied is counted.

use crate::node::{Diagnostic, Node, Result};

pub(crate) const DEPTH_MAX: usize = 64;
const SIZE_MAX: usize = 64 << 20;

/// Memory used by the files of one stack.
#[derive(Default)]
pub struct Budget(usize);

impl Budget {
    /// Counts a copy of `node`.
    pub(crate) fn charge(&mut self, node: &Node) -> Result<()> {
        let (size, height) = node.measure();
        if height > DEPTH_MAX {
            return Err(too_deep(node));
        }
        self.charge_for(node, size)
    }

    /// Counts bytes that are used because of `node`.
    ///
    /// # Errors
    /// At the place of `node`, if the stack has become too large.
    pub fn charge_for(&mut self, node: &Node, size: usize) -> Result<()> {
        self.charge_bytes(size).map_err(|message| node.diagnostic(message))
    }

    pub(crate) fn charge_bytes(&mut self, size: usize) -> std::result::Result<(), String> {
        self.0 += size;
        if self.0 > SIZE_MAX {
            return Err(format!("the stack expands to more than {} MiB", SIZE_MAX >> 20));
        }
        Ok(())
    }

    /// Returns a counted text at the place of `node`.
    pub(crate) fn text(&mut self, node: &Node, text: impl Into<String>) -> Result<Node> {
        let text = node.with_text(text);
        self.charge(&text).map(|()| text)
    }
}

pub(crate) fn too_deep(node: &Node) -> Diagnostic {
    node.diagnostic(format!("nested more than {DEPTH_MAX} levels deep"))
}
