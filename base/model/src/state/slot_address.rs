//! The addresses that the members of a database keep from one task to the next.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::{Referent, State, not_found, task::invalid_transition};
use crate::{
    command::{Applied, NewAttachment},
    id::{NetworkId, TaskId},
    mac,
    object::{Attachment, Holder, Service, Slot, Task},
    rejected::Rejected,
};

impl State {
    /// Returns the addresses that the slot of a task keeps on a network.
    pub fn slot_addresses(&self, task: &Task, network: NetworkId) -> Option<&Vec<IpAddr>> {
        let Slot::Replica(number) = task.slot else { return None };
        let kept = self.service(task.service)?.slot_addresses.get(&number)?.get(&network);
        kept.filter(|_| task.container.addresses.is_empty())
    }

    /// Returns the attachments of a task that its slot can keep: peers do not use an ingress or default network,
    /// and the addresses of a plugin are for the plugin to assign.
    pub fn keepable_attachments<'a>(
        &'a self,
        task: &'a Task,
    ) -> impl Iterator<Item = &'a Arc<Attachment>> {
        task.attachments.iter().filter_map(|id| self.attachment(*id)).filter(|attachment| {
            !self.has_ipam_driver(attachment.network)
                && self
                    .network(attachment.network)
                    .is_some_and(|network| !network.spec.ingress && !network.spec.is_default())
        })
    }

    /// Returns the task that has an address.
    pub fn task_at(&self, network: NetworkId, address: IpAddr) -> Option<&Arc<Task>> {
        let attachment = self.attachments.of(Referent::Address(network, address)).next()?;
        let Holder::Task(id) = attachment.holder else { return None };
        self.task(id)
    }

    pub(super) fn keep_addresses(&mut self, id: TaskId) -> Result<Applied, Rejected> {
        let task = self.task(id).ok_or_else(|| not_found("task", id))?;
        let service =
            self.service(task.service).ok_or_else(|| not_found("service", task.service))?;
        let Slot::Replica(number) = task.slot else {
            return Err(invalid_transition(task, "given lasting addresses"));
        };
        let addresses = self
            .keepable_attachments(task)
            .map(|attachment| (attachment.network, attachment.addresses.clone()));
        // The version stays, or a client's update of the spec would be refused as outdated.
        let mut next = Service::clone(service);
        next.slot_addresses.insert(number, BTreeMap::from_iter(addresses));
        self.services.insert_mut(next.id, Arc::new(next));
        Ok(Applied::of(id))
    }

    pub(super) fn reattach(
        &mut self,
        id: TaskId,
        attachments: &[NewAttachment],
    ) -> Result<Applied, Rejected> {
        for new in attachments {
            let task = self.task(id).ok_or_else(|| not_found("task", id))?;
            let old = self
                .keepable_attachments(task)
                .find(|old| old.network == new.network)
                .filter(|_| task.held && !self.attachments.contains_key(&new.id))
                .ok_or_else(|| invalid_transition(task, "given other addresses"))?
                .clone();
            self.attachments.remove_mut(&old.id);
            self.release_addresses(old.network, &old.addresses);
            self.take_addresses(new.network, &new.addresses)?;
            let attachment = Attachment {
                id: new.id,
                addresses: new.addresses.clone(),
                mac: mac::derive(&new.addresses),
                ..Attachment::clone(&old)
            };
            self.attachments.insert_mut(new.id, Arc::new(attachment));
            self.change_task(id, |task| {
                task.attachments
                    .iter_mut()
                    .filter(|own| **own == old.id)
                    .for_each(|own| *own = new.id);
            });
        }
        Ok(Applied::of(id))
    }
}
