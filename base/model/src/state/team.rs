//! Users, and the receivers of alerts.

use std::sync::Arc;

use super::{State, not_found};
use crate::{
    command::Applied,
    rejected::Rejected,
    team::{AlertProgress, AlertReceiver, Note, User},
};

const USERS_MAX: usize = 1_000;
const ALERTS_MAX: usize = 32;

impl State {
    pub fn note(&self) -> Option<&Note> {
        self.note.0.as_deref()
    }

    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.values()
    }

    pub fn user(&self, name: &str) -> Result<&Arc<User>, Rejected> {
        self.users.get(&name.to_ascii_lowercase()).ok_or_else(|| not_found("user", name))
    }

    pub fn alerts(&self) -> impl Iterator<Item = &Arc<AlertReceiver>> {
        self.alerts.values()
    }

    pub fn alert(&self, name: &str) -> Result<&Arc<AlertReceiver>, Rejected> {
        self.alerts.get(&name.to_ascii_lowercase()).ok_or_else(|| not_found("alert", name))
    }

    pub(super) fn put_user(&mut self, user: &Arc<User>) -> Result<Applied, Rejected> {
        if !self.user(&user.name).is_ok_and(|it| it.id == user.id) {
            check_new(
                "user",
                &user.name,
                self.user(&user.name).is_ok(),
                self.users.size(),
                USERS_MAX,
            )?;
        }
        self.users.insert_mut(user.name.to_ascii_lowercase(), Arc::clone(user));
        Ok(Applied::of(&user.name))
    }

    pub(super) fn remove_user(&mut self, name: &str) -> Result<Applied, Rejected> {
        self.user(name)?;
        self.users.remove_mut(&name.to_ascii_lowercase());
        Ok(Applied::of(name))
    }

    pub(super) fn add_alert(&mut self, receiver: &Arc<AlertReceiver>) -> Result<Applied, Rejected> {
        check_new(
            "alert",
            &receiver.name,
            self.alert(&receiver.name).is_ok(),
            self.alerts.size(),
            ALERTS_MAX,
        )?;
        self.alerts.insert_mut(receiver.name.to_ascii_lowercase(), Arc::clone(receiver));
        Ok(Applied::of(&receiver.name))
    }

    pub(super) fn note_alert(
        &mut self,
        name: &str,
        progress: &AlertProgress,
    ) -> Result<Applied, Rejected> {
        let next =
            AlertReceiver { progress: progress.clone(), ..AlertReceiver::clone(self.alert(name)?) };
        self.alerts.insert_mut(name.to_ascii_lowercase(), Arc::new(next));
        Ok(Applied::of(name))
    }

    pub(super) fn remove_alert(&mut self, name: &str) -> Result<Applied, Rejected> {
        self.alert(name)?;
        self.alerts.remove_mut(&name.to_ascii_lowercase());
        Ok(Applied::of(name))
    }
}

fn check_new(
    kind: &str,
    name: &str,
    exists: bool,
    count: usize,
    most: usize,
) -> Result<(), Rejected> {
    let why = match exists {
        true => "it already exists".to_owned(),
        false if count >= most => format!("the limit is {most}"),
        false => return Ok(()),
    };
    Err(Rejected::Forbidden {
        what: format!("cannot add {kind} {name}"),
        why,
        hint: format!("weft {kind} ls"),
    })
}
