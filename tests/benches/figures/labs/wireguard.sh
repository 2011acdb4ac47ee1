#!/bin/bash
# Runs in a lab of the VMs n1 and n2. Prints lines of PATH MBIT/S MILLISECONDS, where the path is an encrypted
# network (weft), or VXLAN over WireGuard made with `ip` and `wg` (hand).
#
#   wireguard.sh WEFT RUNS
set -euo pipefail
weft=$1 runs=$2
on() { "$weft" lab exec --name bench "n$1" -- bash -ec "$2"; }

on 1 'weft network create -d overlay --attachable -o encrypted --subnet 10.70.0.0/24 bench' >&2
for n in 1 2; do
  [ "$(on 1 "weft node inspect -f '{{.Tunnel.Engine}}' n$n")" = kernel ]
  addresses[n]=$(on 1 "weft node inspect -f '{{.Status.Addr}}' n$n")
  keys[n]=$(on $n 'wg genkey | tee key | wg pubkey')
done
for n in 1 2; do
  other=$((3 - n))
  on $n "ip netns add weft; ip netns add hand
    weft attach --netns /run/netns/weft --network bench --ip 10.70.0.1$n --name m$n
    ip link add wg0 up mtu 1440 type wireguard; ip address add 10.71.0.$n/24 dev wg0
    wg set wg0 private-key key listen-port 52000 peer ${keys[other]} endpoint ${addresses[other]%:*}:52000 allowed-ips 10.71.0.$other
    ip link add hand up type bridge
    ip link add vx0 up master hand mtu 1390 type vxlan id 77 dstport 4790 remote 10.71.0.$other noudpcsum
    ip link add port0 up master hand mtu 1390 type veth peer eth0 mtu 1390 netns hand
    ip -n hand address add 10.70.0.1$n/24 dev eth0; ip -n hand link set eth0 up
    nft 'add table hand; add chain hand in { type filter hook prerouting priority raw; udp dport 4790 notrack; }'
    nft 'add chain hand out { type filter hook output priority raw; udp dport 4790 notrack; }'" >&2
done
for path in weft hand; do
  on 1 "nsenter --net=/run/netns/$path iperf3 -sD"
  on 2 "nsenter --net=/run/netns/$path ping -c 3 -w 60 10.70.0.11" >&2
done
for _ in $(seq "$runs"); do
  for path in weft hand; do
    rate=$(on 2 "nsenter --net=/run/netns/$path iperf3 -f m -t 3 -O 1 -c 10.70.0.11" | awk '/receiver/ { print $7 }')
    trip=$(on 2 "nsenter --net=/run/netns/$path ping -c 49 -i 0.02 10.70.0.11" | sed -n 's/.*time=//p' | sort -n | sed -n 25p)
    echo "$path $rate ${trip% ms}"
  done
done
