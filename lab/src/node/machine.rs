//! A node that is a VM. Its supervisor takes the place of the daemon, in the namespaces of the
//! site's router, where qemu finds the node's port.

use std::{ffi::OsString, fs, path::Path, process::Command};

use ipnet::Ipv4Net;

use super::{Node, SOCKET, START_TIMEOUT, State};
use crate::{
    error::{About as _, Result},
    process::{VERB, wait_for},
    segment,
    vm::{self, Guest, Vm},
};

impl Node<'_> {
    pub(super) fn state_of_vm(&self, vm: &Vm) -> State {
        match self.daemon_pid() {
            None => State::Stopped,
            Some(_) if vm.has_daemon && vm::lacks_daemon(&self.socket()) => State::Failed,
            Some(_) => State::Running,
        }
    }

    pub(super) fn boot(&self, vm: &Vm) -> Result {
        let (site, port) = (self.lab.site(self.lab.plan.site_of(self.plan))?, self.plan.link());
        let (address, gateway) = (self.plan.address, site.lan.gateway);
        let guest = Guest {
            vm,
            name: &self.plan.name,
            address: Ipv4Net::new_assert(address, gateway.prefix_len()),
            gateway: gateway.addr(),
            hosts: self.hosts(),
            program: &self.program(),
            flags: &self.plan.daemon,
            helper: self.lab.helper.path(),
        };
        let machine = vm::equip(&self.dir, &guest, &port, segment::mac(address).to_string())?;
        let mut network = site.lan.network()?;
        network.add_tap(&port)?;
        network.plug(&port, site.lan.bridge)?;

        fs::create_dir_all(self.run_dir()).about(self.what())?;
        let socket = Path::new("run").join(SOCKET);
        let words = [VERB, vm::SUPERVISE].map(Path::new);
        let argv = [guest.helper, words[0], words[1], &self.dir, machine.as_ref(), &socket];
        let cgroups = self.cgroups.clone().create()?.child("daemon").create()?;
        let mut command = self.lab.router(&site.layout.port)?.detached(&cgroups, &argv);
        let mut supervisor = self.spawn(&mut command).about(self.what())?;
        let mut has_ended = || !matches!(supervisor.try_wait(), Ok(None));
        wait_for(START_TIMEOUT, || has_ended() || self.dir.join(&socket).exists());
        match vm::wait(&self.what(), &self.dir, vm)? {
            log if !log.is_empty() => Err(self.failed_start(&log)),
            _ if vm.has_daemon => self.weft(&["version"]).map(drop),
            _ => Ok(()),
        }
    }

    /// Returns `None` if the VM is stopped.
    pub(super) fn command_in_vm(&self, argv: &[OsString]) -> Option<Command> {
        self.daemon_pid()?;
        let mut command = self.lab.helper.command(vm::EXEC);
        command.arg(&self.dir).args(argv);
        Some(command)
    }
}
