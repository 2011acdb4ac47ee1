#!/bin/bash
# Builds a cloud image from Debian's packages, unless FILE exists: a disk with GRUB and cloud-init.
#
#   cloud-image.sh unstable FILE   with the programs in which Ubuntu differs from Debian
#   cloud-image.sh selinux FILE    Debian 13 with SELinux, as Rocky has it. Debian's policy stops cloud-init, so
#                                  it boots permissive; run `setenforce 1` afterwards
set -euo pipefail
variant=$1 image=$2
mkdir -p "$(dirname "$image")"
exec 9>"$image.lock"
flock 9
[ ! -e "$image" ] || exit 0

packages=apt,mount,login,passwd,systemd-sysv,systemd-resolved,dbus,udev,kmod,procps,iproute2,iputils-ping,e2fsprogs,ca-certificates
packages+=,openssh-server,cloud-init,netplan.io,grub-pc-bin,initramfs-tools,zstd,linux-image-cloud-amd64
# The second line only speeds up the emulator.
options='root=/dev/vda1 ro console=ttyS0 quiet'
options+=' nokaslr norandmaps mitigations=off no_timer_check init_on_alloc=0 cryptomgr.notests'
case $variant in
  unstable)
    suite=sid
    packages+=,sudo-rs,rust-coreutils,needrestart,apparmor
    finish='ln -s /usr/lib/cargo/bin/coreutils/* /usr/local/bin/; ln -s /usr/bin/sudo-rs /usr/local/bin/sudo'
    # An emulator takes minutes to compile these profiles, whose programs are not installed.
    finish+='; find /etc/apparmor.d -maxdepth 1 -type f -delete'
    ;;
  selinux)
    suite=trixie
    packages+=,sudo,selinux-policy-default
    options+=' security=selinux'
    finish='setfiles -F /etc/selinux/default/contexts/files/file_contexts /'
    ;;
  *) echo "error: unknown variant $variant" >&2 && exit 2 ;;
esac

work=$(mktemp -d "$image.XXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root
# shellcheck disable=SC2016
archive=$(apt-get indextargets --format '$(LABEL) $(REPO_URI)' | awk '$1 == "Debian" && NF == 2 { url = $2 } END { print url }')
# The index of unstable expires after a week, and a snapshot is good enough. Its signature is still checked.
unshare --mount-proc --pid --fork --kill-child mmdebstrap --quiet --mode=root --variant=essential --include="$packages" \
  --aptopt='Acquire::Check-Valid-Until "false"' \
  --dpkgopt=path-exclude=/usr/share/{man,locale,doc}/'*' "$suite" "$root" "${archive:-http://deb.debian.org/debian}"

echo '/dev/vda1 / ext4 defaults 0 0' >"$root/etc/fstab"
rm -f "$root"/etc/ssh/ssh_host_* "$root/etc/hostname"
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
printf '%s\n' "linux /vmlinuz $options" 'initrd /initrd.img' boot >"$root/boot/grub.cfg"
chroot "$root" grub-mkimage -O i386-pc -p '(hd0,msdos1)/boot' -c /boot/grub.cfg -o /boot/core.img biosdisk part_msdos ext2 linux
chroot "$root" sh -ec "systemctl -q enable systemd-networkd; $finish"

disk=$work/disk
truncate -s 4097M "$disk"
echo 'start=2048, bootable' | sfdisk -q "$disk"
dd status=none conv=notrunc if="$root/usr/lib/grub/i386-pc/boot.img" of="$disk" bs=440 count=1
dd status=none conv=notrunc if="$root/boot/core.img" of="$disk" seek=1
mke2fs -qF -t ext4 -E offset=1048576,nodiscard -d "$root" "$disk" 4096M
qemu-img convert -O qcow2 "$disk" "$work/image"
mv "$work/image" "$image"
