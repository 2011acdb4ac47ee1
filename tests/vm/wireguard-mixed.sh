#!/bin/sh
# Encrypted network of a machine with the kernel's WireGuard and one that uses the userspace process; then with a link
# that delays, drops, reorders and duplicates packets.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh
# shellcheck source=tests/vm/wireguard.sh
. /lab/wireguard.sh

if [ "$VM" = 1 ]; then cluster --wireguard kernel; else cluster --wireguard userspace; fi
count_packets
encrypted_pair
check_engines kernel userspace
transfer_files
echo "kernel and userspace WireGuard interoperate"

start_slow_transfer
meet begun
tc qdisc add dev eth0 root netem delay 100ms loss 5% reorder 20% duplicate 1%
kill -0 "$fetching"
finish_slow_transfer
meet fetched-slowly
tc -s qdisc show dev eth0 | grep 'dropped [1-9]'
tc qdisc del dev eth0 root
all_encrypted
echo "a transfer survives a lossy link, and all traffic is encrypted"
