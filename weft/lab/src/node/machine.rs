//! A node that is a VM. Its supervisor takes the place of the daemon, in the namespaces of the
//! site's router, where qemu finds the node's port.

use std::{ffi::OsString, fs, path::Path, process::Command};

use ipnet::IpNet;

use super::{Node, SOCKET, START_TIMEOUT, State};
use crate::{
    error::{About as _, Result},
    plan::{Ip, MTU},
    process::{VERB, wait_for},
    segment::{self, GATEWAY6, Segment},
    vm::{self, Address, Card, Guest, Vm},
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
        let site = self.lab.site(self.lab.plan.site_of(self.plan))?;
        let mut cards = vec![self.connect_first_card(site.lan)?];
        cards.extend(self.connect_second_card(site.lan)?);
        let guest = Guest {
            vm,
            name: &self.plan.name,
            cards,
            hosts: self.hosts(),
            program: &self.program(),
            flags: &self.plan.daemon,
            helper: self.lab.helper.path(),
        };
        let machine = vm::equip(&self.dir, &guest)?;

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

    fn connect_first_card(&self, lan: Segment) -> Result<Card> {
        let node = self.plan;
        let tap = node.link();
        let mut network = lan.network()?;
        network.add_tap(&tap)?;
        network.plug(&tap, lan.bridge)?;
        if let Some(mtu) = node.mtu {
            network.set_mtu(&tap, mtu)?;
            // A bridge takes the lowest MTU of its ports, until it is given one.
            network.set_mtu(lan.bridge, MTU)?;
        }
        let mut addresses = Vec::new();
        if node.ip != Ip::V6 {
            addresses.push(Address {
                own: lan.with_prefix(node.address),
                gateway: Some(lan.gateway.addr().into()),
            });
        }
        if let Some(own) = self.lab.plan.ipv6_of(node) {
            let gateway = segment::ipv6(self.lab.plan.site_of(node).number, GATEWAY6);
            addresses.push(Address {
                own: IpNet::new_assert(own.into(), 64),
                gateway: Some(gateway.into()),
            });
        }
        Ok(Card {
            name: "eth0".to_owned(),
            tap,
            mac: segment::mac(node.address).to_string(),
            mtu: node.mtu.unwrap_or(MTU),
            addresses,
            name_server: self.name_server(),
        })
    }

    /// qemu opens its devices in the router of the `first` card, so a bridge there leads to the other site.
    fn connect_second_card(&self, first: Segment) -> Result<Option<Card>> {
        let Some((site, address)) = self.plan.second else { return Ok(None) };
        let lan = self.lab.lan(site)?;
        let port = self.plan.link();
        let tap = format!("{port}-tap");
        let bridge = format!("{port}-bridge");
        let cable = format!("{port}-cable");
        let mac = weft_overlay::Mac([0x02, 0x4c, 0, 0, 2, self.plan.number]);
        let mut router = lan.attach(&port, first.pid, &cable, mac)?;
        // Those of the last boot.
        router.remove_link(&bridge)?;
        router.remove_link(&tap)?;
        router.add_bridge(&bridge, mac)?;
        router.add_tap(&tap)?;
        router.plug(&tap, &bridge)?;
        router.plug(&cable, &bridge)?;
        let addresses = vec![Address { own: lan.with_prefix(address), gateway: None }];
        Ok(Some(Card {
            name: "eth1".to_owned(),
            tap,
            mac: segment::mac(address).to_string(),
            mtu: MTU,
            addresses,
            name_server: None,
        }))
    }

    /// Returns `None` if the VM is stopped.
    pub(super) fn command_in_vm(&self, argv: &[OsString]) -> Option<Command> {
        self.daemon_pid()?;
        let mut command = self.lab.helper.command(vm::EXEC);
        command.arg(&self.dir).args(argv);
        Some(command)
    }
}
