#!/bin/sh
# Encrypted network of two machines with WireGuard in the kernel: names, transfers in both directions, a key rotation,
# and a crash of the daemon.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh
# shellcheck source=tests/vm/wireguard.sh
. /lab/wireguard.sh

cluster
count_packets
encrypted_pair
check_engines kernel kernel
transfer_files
echo "names and transfers work over the kernel's WireGuard"

start_slow_transfer
if [ "$VM" = 1 ]; then
  weft node update --rotate-key vm2 >/dev/null
  rotated() { [ "$(tunnel vm2 Generation) $(tunnel vm2 Rotation)" = "2 idle" ]; }
  wait_for 120 rotated
fi
finish_slow_transfer
meet rotated
echo "a transfer survives a key rotation"

devices() { cat /sys/class/net/w*/ifindex; }
before=$(devices)
crash
daemon
wait_for 120 weft exec "$own" ping -c 1 -W 1 "task$other" >/dev/null
[ "$(devices)" = "$before" ]
meet again
all_encrypted
echo "a restarted daemon changes nothing, and all traffic is encrypted"
