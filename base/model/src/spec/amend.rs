//! Changes that are made during an update, and are no part of it.

use super::ServiceSpec;

impl ServiceSpec {
    /// Repeats the change from `old` to `new` in the spec before the update. Its tasks still serve, and
    /// a rollback should undo only the update.
    pub fn amend(&mut self, old: &Self, new: &Self) {
        if old.mode != new.mode {
            self.mode = new.mode;
        }
        if old.rules != new.rules {
            self.rules.follow(&old.rules, &new.rules);
        }
        // Routes that the update has changed may lead to a port that only its tasks have.
        if self.routes == old.routes && self.networks == old.networks {
            self.routes.clone_from(&new.routes);
        }
        self.labels.retain(|key, _| new.labels.contains_key(key) || !old.labels.contains_key(key));
        for (key, value) in &new.labels {
            if old.labels.get(key) != Some(value) {
                self.labels.insert(key.clone(), value.clone());
            }
        }
    }
}
