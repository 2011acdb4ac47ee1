//! Sequences that random faults hardly ever produce. Each run ends with one, on the cluster that
//! its faults have left.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::oneshot;
use tonic::{Request, Status};
use weft_manager::api::Api;
use weft_model::{
    schema::{LEVEL, PREVIOUS, level_of},
    spec::Role,
};
use weft_proto::v1::{
    self,
    service_mode::{Mode, Replicated},
    service_service_server::ServiceService,
};

use super::{CONVERGENCE_TIMEOUT, World};
use crate::sim::{
    caller::{Caller, Outcome},
    clock::millis,
    expected::ServiceEntry,
    host::Death,
    ids::{HostId, host_name},
    message::Call,
};

/// Much longer than a round trip, so that an early acknowledgement overtakes the sync.
const SLOW_SYNC: Duration = Duration::from_millis(100);

impl World {
    pub(super) fn drill(&mut self, seed: u64) {
        let managers: Vec<_> = self.managers().map(|(host, _)| host).collect();
        match seed % 4 {
            0 => self.cut_power_after_a_write(&managers),
            1 => self.read_from_a_deposed_leader(),
            2 => self.finish_upgrade(),
            _ => self.recover(&managers),
        }
        self.end_faults();
    }

    fn cut_power_after_a_write(&mut self, managers: &[HostId]) {
        self.trace.note("all", "drill: power cut after a write");
        self.hosts.iter().for_each(|host| host.site.disk.set_sync_time(SLOW_SYNC));
        self.create_service().expect("a valid service");
        managers.iter().for_each(|host| self.host_mut(*host).kill(Death::PowerCut));
        self.hosts.iter().for_each(|host| host.site.disk.set_sync_time(Duration::ZERO));
    }

    /// The call starts behind the check for leadership, as if the process had been paused there.
    fn read_from_a_deposed_leader(&mut self) {
        self.trace.note("all", "drill: read from a deposed leader");
        let (leader, _) = self.leader().expect("a converged cluster has a leader");
        self.isolate(&[leader]);
        self.host_mut(leader).pause();
        self.create_service().expect("a valid service");
        let (host, (sender, answer)) = (self.host_mut(leader), oneshot::channel());
        let api = Api::new(Arc::clone(&host.slots.manager));
        host.spawn(async move {
            let _ = sender.send(ServiceService::list(&api, Request::new(Default::default())).await);
        });
        host.resume();
        if self.wait_for(answer).is_ok() {
            self.trace.violated(&host_name(leader), "answered a read from an outdated state");
        }
    }

    fn finish_upgrade(&mut self) {
        let state = self.audit.newest();
        let nodes = self.expected.entries().nodes.into_iter();
        let is_old =
            |id| state.node(id).is_some_and(|it| level_of(&it.description.engine_version) < LEVEL);
        for (host, _) in nodes.filter(|(_, entry)| is_old(entry.node)) {
            self.trace.note("all", "drill: upgrade of a node");
            self.create_service().expect("a valid service");
            let level = self.audit.newest().level();
            if level != PREVIOUS {
                return self
                    .trace
                    .violated("all", format!("level {level} beside the old node n{host}"));
            }
            self.host_mut(host).kill(Death::Killed);
            self.host_mut(host).start();
            self.converge();
        }
        self.create_service().expect("a valid service");
        if self.audit.newest().level() != LEVEL {
            self.trace
                .violated("all", "the state is not migrated, although all nodes are upgraded");
        }
    }

    /// One manager continues alone. The others lose their stores and return as workers.
    fn recover(&mut self, managers: &[HostId]) {
        self.trace.note("all", "drill: recovery from one manager");
        let survivor = managers[self.random.random_range(0..managers.len())];
        for &id in managers {
            let host = self.host_mut(id);
            host.kill(Death::Killed);
            if id == survivor {
                host.site.force_new_cluster.store(true, Ordering::Relaxed);
            } else {
                host.site.disk.erase_raft();
                host.site.disk.change(|member| member.role = Role::Worker);
                self.expected.lock().nodes.entry(id).and_modify(|node| node.role = Role::Worker);
            }
        }
        self.end_faults();
        self.create_service().expect("a valid service");
    }

    /// Returns in the step in which the answer arrives.
    fn create_service(&mut self) -> Result<(), Status> {
        let name = format!("drill{}", self.clock.now());
        let (image, args) = ("rootfs:/srv".into(), vec!["serve".into()]);
        let spec = v1::ServiceSpec {
            name: name.clone(),
            container: Some(v1::ContainerSpec { image, args, ..Default::default() }),
            mode: Some(v1::ServiceMode {
                mode: Some(Mode::Replicated(Replicated { replicas: 1 })),
            }),
            ..Default::default()
        };
        let (net, trace, expected) = (self.net.clone(), self.trace.clone(), self.expected.clone());
        let mut caller =
            Caller::new(&name, net, trace, expected, StdRng::from_rng(&mut self.random));
        let (wanted, (sender, answer)) = (Some(spec.clone()), oneshot::channel());
        let call = move |request_id| {
            Call::CreateService(v1::CreateServiceRequest {
                spec: wanted.clone(),
                request_id,
                ..Default::default()
            })
        };
        self.clients
            .spawn(async move { drop(sender.send(caller.call("create service", call).await)) });
        if let Outcome::Refused { status, .. } = self.wait_for(answer) {
            return Err(status);
        }
        self.expected.lock().services.insert(name, ServiceEntry { spec, previous: None });
        Ok(())
    }

    fn wait_for<T>(&mut self, mut answer: oneshot::Receiver<T>) -> T {
        let deadline = self.clock.now() + millis(CONVERGENCE_TIMEOUT);
        loop {
            if let Ok(answer) = answer.try_recv() {
                return answer;
            }
            assert!(self.clock.now() < deadline, "a call was not answered");
            self.tick();
        }
    }
}
