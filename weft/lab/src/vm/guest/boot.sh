#!/bin/sh
# Makes a node of the system on the disk at its first boot, and starts the system's init.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/.lab/bin
name='' name_server='' systemd='' daemon=''
# shellcheck source=/dev/null
. /.lab/settings

configure_systemd() {
  cp /.lab/*.network /etc/systemd/network/
  [ -z "$name_server" ] || ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
  # The lab may copy files to /tmp, which systemd would cover or empty. An empty file masks a unit or a rule.
  mkdir -p /etc/tmpfiles.d
  touch /etc/systemd/system/tmp.mount /etc/tmpfiles.d/tmp.conf
  cp /.lab/*.service /etc/systemd/system/
  for unit in /.lab/*.service; do ln -sf "../${unit##*/}" /etc/systemd/system/multi-user.target.wants/; done
}

configure_busybox() {
  /bin/busybox --install -s /bin
  # The kernel runs this path.
  [ -e /sbin/modprobe ] || ln -s /bin/busybox /sbin/modprobe
  ln -sf /proc/self/mounts /etc/mtab
  echo root:x:0:0:root:/root:/bin/sh >/etc/passwd
  echo root:x:0: >/etc/group
  echo "${name_server:+nameserver $name_server}" >/etc/resolv.conf
  {
    echo '::respawn:/bin/sh /.lab/agent/start'
    [ -z "$daemon" ] || printf '%s\n' '::once:/bin/sh /.lab/daemon start' '::shutdown:/bin/sh /.lab/daemon stop'
  } >/etc/inittab
}

if [ ! -e /etc/lab-node ]; then
  if [ -n "$systemd" ]; then configure_systemd; else configure_busybox; fi
  echo "$name" >/etc/hostname
  cp /.lab/hosts /etc/hosts
  # shellcheck source=/dev/null
  . /.lab/copy
  # Both the files and the mark must survive a loss of power, in this order.
  sync
  : >/etc/lab-node
  sync
fi
[ -z "$systemd" ] || exec /sbin/init

mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs -o mode=755 run /run
mkdir -p /dev/pts /dev/shm /dev/net
mount -t devpts devpts /dev/pts
mount -t tmpfs shm /dev/shm
# Normally created by udev. Opening it loads the module.
[ -e /dev/net/tun ] || mknod /dev/net/tun c 10 200
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
hostname "$name"
ip -batch /.lab/links
# The kernel may report the link state a second later.
until read -r state </sys/class/net/eth0/operstate && [ "$state" = up ]; do sleep 0.05; done
exec /bin/busybox init
