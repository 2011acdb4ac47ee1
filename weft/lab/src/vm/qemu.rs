//! The command line of qemu. Its paths are relative to the VM's directory, so their length and the
//! commas in them do not matter.

use std::{fs::File, process::Command};

use serde::{Deserialize, Serialize};

use super::{
    cards::Card,
    image::{INITRAMFS, KERNEL},
    spec::{Arch, Image},
    tool::Tool,
};

/// The files in the node's directory: a link to the image, the two disks, the node's log, which gets
/// the console, and the socket of the agent's port.
pub(super) const IMAGE: &str = "image";
pub(super) const DISK: &str = "disk.qcow2";
pub(super) const LAB_DISK: &str = "lab.ext4";
pub(super) const LOG: &str = "log";
pub(super) const PORT: &str = "port.sock";
/// The directory that cloud-init sees as a disk.
pub(super) const SEED: &str = "seed";

/// At fixed addresses, the emulator reuses its translation of a program for the next start.
const EMULATED: &str =
    "nokaslr norandmaps mitigations=off no_timer_check init_on_alloc=0 cryptomgr.notests";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Machine {
    pub image: Image,
    pub memory_mib: u64,
    pub cpus: u32,
    pub cards: Vec<Card>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Accelerator {
    Kvm,
    Emulator,
}

impl Machine {
    pub fn may_use_kvm(&self) -> bool {
        self.image.arch() == Arch::HOST
            && File::options().read(true).write(true).open("/dev/kvm").is_ok()
    }

    pub fn command(&self, accelerator: Accelerator) -> Command {
        let (board, emulated_cpu, console) = match self.image.arch() {
            // A fifth level of page tables would only slow the emulator down.
            Arch::Amd64 => ("pc,usb=off", "max,la57=off", "ttyS0"),
            // The processor of a Raspberry Pi 4 has the oldest instruction set of arm64.
            Arch::Arm64 => ("virt,gic-version=max", "cortex-a72", "ttyAMA0"),
        };
        let (accel, cpu, tuning) = match accelerator {
            Accelerator::Kvm => ("kvm", "host", ""),
            // With a thread for each processor, Linux can panic while it patches its own code.
            Accelerator::Emulator if self.cpus > 1 => ("tcg,thread=single", emulated_cpu, EMULATED),
            Accelerator::Emulator => ("tcg", emulated_cpu, EMULATED),
        };
        let mut qemu = Tool::qemu(self.image.arch()).command();
        qemu.args(["-nodefaults", "-no-user-config", "-no-reboot"]);
        for (option, value) in [
            ("-machine", board),
            ("-accel", accel),
            ("-cpu", cpu),
            ("-smp", &self.cpus.to_string()),
            ("-m", &self.memory_mib.to_string()),
            ("-display", "none"),
            ("-qmp", "stdio"),
            // Written data survives the end of qemu, and need not survive that of the host.
            ("-drive", &format!("if=none,id=root,file={DISK},format=qcow2,cache=unsafe")),
            ("-device", "virtio-blk-pci,drive=root,bootindex=1"),
            ("-drive", &format!("if=none,id=lab,file={LAB_DISK},format=raw,readonly=on")),
            ("-device", "virtio-blk-pci,drive=lab"),
            ("-device", "virtio-rng-pci"),
            ("-chardev", &format!("file,id=console,path={LOG},append=on")),
            ("-serial", "chardev:console"),
            ("-device", "virtio-serial-pci,max_ports=2"),
            ("-chardev", &format!("socket,id=agent,path={PORT}")),
            ("-device", "virtserialport,id=port,chardev=agent"),
        ] {
            qemu.args([option, value]);
        }
        for Card { name, tap, mac, .. } in &self.cards {
            qemu.args(["-netdev", &format!("tap,id={name},ifname={tap},script=no,downscript=no")]);
            qemu.args(["-device", &format!("virtio-net-pci,netdev={name},romfile=,mac={mac}")]);
        }
        match &self.image {
            Image::Debian(_) => {
                qemu.args(["-kernel", &format!("{IMAGE}/{KERNEL}")]);
                qemu.args(["-initrd", &format!("{IMAGE}/{INITRAMFS}")]);
                qemu.args([
                    "-append",
                    &format!("console={console} quiet audit=0 net.ifnames=0 panic=-1 {tuning}"),
                ]);
            }
            Image::Cloud(image) => {
                qemu.args([
                    "-blockdev",
                    &format!("vvfat,node-name=seed,dir={SEED},label=CIDATA,read-only=on"),
                ]);
                qemu.args(["-device", "virtio-blk-pci,drive=seed"]);
                // A boot loader with a graphical menu may not start without a screen.
                if image.arch == Arch::Amd64 {
                    qemu.args(["-device", "VGA"]);
                    // Without a bootable disk, the BIOS would wait forever.
                    qemu.args(["-boot", "reboot-timeout=0"]);
                }
                if let Some(firmware) = &image.firmware {
                    qemu.arg("-bios").arg(firmware);
                }
            }
        }
        qemu
    }
}
