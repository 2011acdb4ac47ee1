//! Generations of bound volumes, by which a task tells its data from a volume of the same name.

use std::collections::BTreeMap;

use weft_model::{
    Assignments,
    assignments::{Item, Key},
    object::{VolumeMark, VolumeStage},
    spec::{Mount, VolumeScope},
};

use super::{Error, RECORD, Record, Volumes};

/// Returns the volumes that the managers have bound to this node.
pub fn bound(assignments: &Assignments) -> BTreeMap<String, VolumeMark> {
    match assignments.items.get(&Key::Node) {
        Some(Item::Node(node)) => node.volumes.clone(),
        _ => BTreeMap::new(),
    }
}

impl Volumes {
    /// Checks that the bound volumes among the mounts of a task have its data, and marks new ones.
    ///
    /// # Errors
    /// If a volume is missing or older than its binding, or the disk fails.
    pub async fn claim_all(&self, mounts: &[Mount], assigned: &Assignments) -> Result<(), Error> {
        for mount in mounts {
            let Mount::Volume {
                name, labels, options, driver, scope: VolumeScope::Cluster, ..
            } = mount
            else {
                continue;
            };
            let Some(mark) = bound(assigned).remove(name).filter(|_| options.is_empty()) else {
                continue;
            };
            // The plugin creates the volume, and the next task marks it.
            if !driver.is_empty() && mark.stage == VolumeStage::Reserved && self.get(name).is_err()
            {
                continue;
            }
            let (volumes, name, labels) = (self.clone(), name.clone(), labels.clone());
            let claim = tokio::task::spawn_blocking(move || volumes.claim(&name, &labels, mark));
            claim.await.map_err(|error| super::failed("mark", &self.directory)(error.into()))??;
        }
        Ok(())
    }

    /// Like [`Self::claim_all`], for one volume. Blocks.
    pub fn claim(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        mark: VolumeMark,
    ) -> Result<(), Error> {
        match mark.stage {
            VolumeStage::Reserved => drop(self.create(name, labels, &BTreeMap::new())?),
            VolumeStage::Marked => self.take_in(name, mark.generation)?,
            VolumeStage::Adopted => {}
        }
        let lost = || Error::Lost { name: name.to_owned() };
        let volume = self.lock(name)?.filter(|volume| volume.data().is_dir()).ok_or_else(lost)?;
        let path = volume.path.join(RECORD);
        let mut record = Record::load(&path)?.ok_or_else(lost)?;
        match mark.stage {
            VolumeStage::Marked if record.generation < mark.generation => {
                Err(Error::Outdated { name: name.to_owned() })
            }
            VolumeStage::Reserved | VolumeStage::Adopted
                if record.generation != mark.generation =>
            {
                record.generation = mark.generation;
                record.save(&path)
            }
            VolumeStage::Reserved | VolumeStage::Adopted | VolumeStage::Marked => Ok(()),
        }
    }
}
