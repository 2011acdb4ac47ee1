//! Generations of bound volumes, by which a task tells its data from a volume of the same name.

use std::collections::BTreeMap;

use weft_model::{
    Assignments,
    assignments::{Item, Key, NodeItem},
    object::{CopyStatus, Stamp, StampError, VolumeMark, VolumeStage},
    spec::{Mount, VolumeScope},
};

use super::{Error, RECORD, Record, Volume, Volumes, fill::is_empty};

fn own(assignments: &Assignments) -> Option<&NodeItem> {
    match assignments.items.get(&Key::Node) {
        Some(Item::Node(node)) => Some(node),
        _ => None,
    }
}

/// Returns the volumes that the managers have bound to this node.
pub fn bound(assignments: &Assignments) -> BTreeMap<String, VolumeMark> {
    own(assignments).map(|node| node.volumes.clone()).unwrap_or_default()
}

/// Returns what the managers know about the other volumes of this node.
pub fn copies(assignments: &Assignments) -> BTreeMap<String, CopyStatus> {
    own(assignments).map(|node| node.copies.clone()).unwrap_or_default()
}

impl Volume {
    pub fn is_bound(&self, assignments: &Assignments) -> bool {
        own(assignments).is_some_and(|node| node.volumes.contains_key(&self.name))
    }

    /// Returns whether it has the data of a service, so that only a command that names it may remove it.
    pub fn is_kept(&self, assignments: &Assignments) -> bool {
        let verdict = own(assignments).and_then(|node| node.copies.get(&self.name)).copied();
        let has_files = !self.is_old_copy() && !is_empty(&self.mountpoint).unwrap_or(false);
        self.is_bound(assignments) || self.stamp().is_kept(verdict, has_files)
    }

    pub(super) fn stamp(&self) -> Stamp {
        Stamp { id: self.id, generation: self.generation, given_up: self.given_up }
    }
}

impl Volumes {
    /// Writes to the disk which volumes the user has bound or given up, because the disk outlasts
    /// a restore of the cluster. Blocks.
    pub fn record(&self, assignments: &Assignments) -> Result<(), Error> {
        for (name, mark) in bound(assignments) {
            // A volume that is missing or outdated is for its task to report.
            if mark.stage == VolumeStage::Adopted
                && let Err(error @ Error::Io { .. }) = self.claim(&name, &BTreeMap::new(), mark)
            {
                return Err(error);
            }
        }
        for (name, status) in copies(assignments) {
            let CopyStatus::GivenUp(generation @ 1..) = status else { continue };
            let Some(volume) = self.lock(&name)? else { continue };
            let path = volume.path.join(RECORD);
            if let Some(mut record) =
                Record::load(&path)?.filter(|it| it.generation == generation && !it.given_up)
            {
                record.given_up = true;
                record.save(&path)?;
                super::summary::announce_change();
            }
        }
        Ok(())
    }

    /// Makes each marked volume an older copy, so that no binding takes it for the original. Blocks.
    pub fn mark_as_copies(&self) -> Result<(), Error> {
        for name in self.list()?.into_iter().map(|volume| volume.name) {
            let Some(volume) = self.lock(&name)? else { continue };
            let path = volume.path.join(RECORD);
            // Without a generation, a prune would take it.
            if let Some(mut record) = Record::load(&path)?.filter(|it| it.generation > 1) {
                record.generation -= 1;
                record.save(&path)?;
                super::summary::announce_change();
            }
        }
        Ok(())
    }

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
        let found =
            Stamp { id: record.id, generation: record.generation, given_up: record.given_up };
        let stamp = mark.accept(Some(found)).map_err(|error| match error {
            StampError::Missing => lost(),
            StampError::Outdated | StampError::OtherVolume => {
                Error::Outdated { name: name.to_owned() }
            }
        })?;
        if stamp == found {
            return Ok(());
        }
        record.id = stamp.id;
        record.generation = stamp.generation;
        record.given_up = stamp.given_up;
        record.save(&path).inspect(|()| super::summary::announce_change())
    }
}
