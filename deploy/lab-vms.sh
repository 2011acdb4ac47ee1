#!/bin/bash
# Starts a cluster of VMS virtual machines with a service, whose containers ping each other by name.
#
#   lab-vms.sh          show the cluster, and remove it
#   lab-vms.sh shell    open a shell on the first machine before the end
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
program=${WEFT:-$root/target/debug/weft}
count=${VMS:-3}

weft() { "$program" "$@"; }
say() { printf '\n== %s\n' "$*"; }
# Prints a command and runs it on a machine.
on() { printf '\n%s# %s\n' "$1" "$2"; weft lab exec "$1" -- sh -c "$2" </dev/null; } # NODE COMMAND

if [ "${1:-}" = inside ]; then
  say "A cluster of $count machines, and a service on an overlay network"
  on vm1 'uname -r; weft node ls; weft service ps shop_web'
  pings="for task in \$(nslookup -type=a tasks.web | sed -n 's/^Address: \(10\.20\..*\)/\1/p'); do ping -qc 2 \$task; done"
  for node in $(weft lab ls -q); do
    say "The container on $node finds each replica by name, and pings it"
    own=$(weft lab exec "$node" -- weft ps -q </dev/null)
    weft lab exec "$node" -- weft exec "$own" sh -ec "ip -4 -o addr show eth0; ping -qc 1 web; $pings" </dev/null
  done
  say "The VXLAN device and its forwarding entries"
  on "vm$count" 'ip -br link show type vxlan; bridge fdb show | grep dst || true'
  [ -z "${2:-}" ] || weft lab exec vm1 -- bash
  exit
fi

dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
mkdir -p "$dir/busybox/bin"
cp /bin/busybox "$dir/busybox/bin/"
chroot "$dir/busybox" /bin/busybox --install -s /bin
cat >"$dir/shop.yml" <<END
services:
  web: {image: "rootfs:$dir/busybox", command: sleep 1000000, deploy: {mode: global}}
networks:
  default: {ipam: {config: [subnet: 10.20.0.0/24]}}
END
{
  printf '%s\n' 'name: vms' 'stacks: {shop: shop.yml}' 'nodes:'
  for n in $(seq "$count"); do echo "  vm$n: {vm: debian-13-minimal, memory: 768m}"; done
} >"$dir/lab.yml"
WEFT_LAB_CACHE=${WEFT_LAB_CACHE:-$root/target/lab} weft lab run -f "$dir/lab.yml" -- "$0" inside "${1:-}"
