//! Options that depend on the node.

use weft_model::spec::ContainerSpec;

use super::{Embedded, Inner};
use crate::{Defaults, Error, cdi, check::check_on_node};

impl Embedded {
    pub fn set_defaults(&self, defaults: Defaults) {
        self.inner.defaults.send_replace(defaults);
    }

    /// Checks options before a container is created.
    pub fn check(&self, spec: &ContainerSpec) -> Result<(), Error> {
        check_on_node(spec)?;
        self.inner.cdi(spec).map(drop)
    }
}

impl Inner {
    pub(super) fn cdi(&self, spec: &ContainerSpec) -> Result<cdi::Edits, Error> {
        Ok(cdi::edits(spec, &self.defaults.borrow().cdi_dirs)?)
    }
}
