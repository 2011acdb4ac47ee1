#!/bin/sh
# Stands in for reboot on a server of a lab: its processes end, and it returns with another boot ID.
[ $# -gt 0 ] || exec setsid -f "$0" detached </dev/null >>/var/log/weft.log 2>&1
echo down >STATE_FILE
weft system reset --force --keep-state
kill "$(cat /run/sshd.pid)"
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
sleep 2
/usr/sbin/sshd -E /var/log/sshd.log
echo booting >STATE_FILE
exec weft daemon
