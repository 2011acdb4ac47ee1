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

weft exec -d "$own" httpd -f -p 81 -h /etc
reaches() { weft exec "$own" timeout 5 wget -qO /dev/null "http://task$other:81/hosts"; }
is_denied() { ! reaches; }
wait_for 120 reaches
meet open
[ "$VM" = 2 ] || weft service update -d --accept task2:9 --egress 192.0.2.0/24 task1 >/dev/null
if [ "$VM" = 2 ]; then wait_for 120 is_denied; fi
meet closed
if [ "$VM" = 1 ]; then
  reaches
  weft flows --denied | grep 'task2 .* 81/tcp .* denied'
  weft service update -d --accept task2 task1 >/dev/null
fi
wait_for 120 reaches
meet allowed
echo "rules hold, and denials are counted"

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
