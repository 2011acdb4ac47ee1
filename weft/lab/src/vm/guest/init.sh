#!/bin/busybox sh
# The first process of a VM, in the initramfs. Mounts the disks, and hands over to boot.sh.
# shellcheck shell=dash
export PATH=/bin
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
# The names sort in the order of loading. A module for another processor fails.
for module in /modules/*; do insmod "$module" 2>/dev/null; done
until [ -b /dev/vda ] && [ -b /dev/vdb ]; do sleep 0.02; done
set -e
mount -t ext4 -o noatime /dev/vda /mnt
mount -t ext4 -o ro /dev/vdb /mnt/.lab
mount --move /dev /mnt/dev
exec switch_root /mnt /bin/sh /.lab/boot
