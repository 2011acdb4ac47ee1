//! Names and indexes of links.

use std::collections::BTreeMap;

use super::KernelError;

/// Interface indexes by name, of one namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct Indexes {
    by_name: BTreeMap<String, u32>,
    by_index: BTreeMap<u32, String>,
}

impl Indexes {
    pub(crate) fn insert(&mut self, name: String, index: u32) {
        self.by_index.insert(index, name.clone());
        self.by_name.insert(name, index);
    }

    pub(crate) fn forget(&mut self, name: &str) {
        if let Some(index) = self.by_name.remove(name) {
            self.by_index.remove(&index);
        }
    }

    pub(crate) fn index(&self, name: &str) -> Option<u32> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn name(&self, index: u32) -> Option<&str> {
        self.by_index.get(&index).map(String::as_str)
    }

    pub(crate) fn need(&self, name: &str) -> Result<u32, KernelError> {
        self.index(name).ok_or_else(|| KernelError::NoLink { name: name.to_owned() })
    }
}
