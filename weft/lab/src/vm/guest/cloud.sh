#!/bin/sh
# Makes a node of a cloud image. cloud-init runs this once, with the label of the lab's disk.
set -eu
# Without its agent, the VM would keep the lab waiting.
trap '[ $? = 0 ] || poweroff' EXIT
options=ro
# SELinux lets no service run a file without a label.
[ ! -e /sys/fs/selinux/enforce ] || options=ro,context=system_u:object_r:bin_t:s0
mkdir -p /.lab /etc/tmpfiles.d
# A busy emulator may need more than systemd's 90 seconds to find the disk, and would end in emergency mode.
echo "LABEL=$1 /.lab ext4 $options,x-systemd.device-timeout=0 0 0" >>/etc/fstab
mount /.lab
cat /.lab/hosts >/etc/hosts
# The lab may copy files to /tmp, which systemd would cover or empty. An empty file masks a unit or a rule.
touch /etc/systemd/system/tmp.mount /etc/tmpfiles.d/tmp.conf
! grep -q '^tmpfs /tmp ' /proc/mounts || umount -l /tmp
# shellcheck source=/dev/null
. /.lab/copy
cd /.lab
cp -- *.service /etc/systemd/system/
systemctl enable -- *.service
sync
systemctl start --no-block -- *.service
