#!/bin/sh
# Creates a cluster of all VMs, an overlay network and a service with a replica on each. Then each container pings the
# others by name.
# shellcheck source=deploy/lab/guest/lab.sh
. /lab/lab.sh

cluster

if [ "$VM" = 1 ]; then
  say "A cluster of $VMS machines with Linux $(uname -r)"
  show weft node ls
  say "An overlay network, and a service on it"
  show weft network create -d overlay --subnet 10.20.0.0/24 shop
  show weft service create --name web --replicas "$VMS" --network shop "$image" sleep 1000000
  show weft service ps web
  tell web
else
  ask 1 web >/dev/null
fi

own=$(container web)
all_answer="for n in $(seq -s ' ' "$VMS"); do ping -c 1 -W 1 web.\$n || exit 1; done"
wait_for 60 weft exec "$own" sh -c "$all_answer" >/dev/null

# Take turns, so that the output is readable.
[ "$VM" = 1 ] || ask $((VM - 1)) shown >/dev/null
say "The container of web on vm$VM pings each replica"
show weft exec "$own" sh -c "'ip -4 -o addr show eth0; for n in $(seq -s ' ' "$VMS"); do ping -q -c 2 web.\$n; done'"
tell shown

if [ "$VM" = "$VMS" ]; then
  say "The VXLAN device on vm$VM and its forwarding entries"
  show "ip -br link show type vxlan; bridge fdb show | grep dst"
fi
