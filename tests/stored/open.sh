#!/bin/bash
# Starts two hosts with the state directories that a release has left, and prints what their commands show.
# In a network, mount and process namespace of its own: open.sh DIRECTORY WEFT
set -euo pipefail
stored=$1 weft=$2
PATH=$(dirname "$weft"):$PATH

image() {
  local root=/srv/weft-stored-image name
  mkdir -p $root/{bin,etc,tmp,proc,sys,dev,www}
  cp "$(command -v busybox)" $root/bin/busybox
  for name in sh sleep httpd ping wget nslookup cat ls id hostname true false ip; do
    ln -sf busybox $root/bin/$name
  done
  printf 'root:x:0:0:root:/root:/bin/sh\nwww:x:1000:1000::/tmp:/bin/sh\n' >$root/etc/passwd
  printf 'root:x:0:\nwww:x:1000:\n' >$root/etc/group
  echo stored >$root/www/index.html
}

ip link set lo up
ip link add switch type bridge
ip link set switch up
mount -t tmpfs none /srv
image
holders=()
for n in 1 2; do
  unshare -n -m -u --propagation private sh -ec "hostname h$n
    for place in /run /var/lib; do mount -t tmpfs none \$place; done
    mkdir -p /run/weft /var/lib/weft
    tar -xzf '$stored/h$n.tar.gz' -C /var/lib/weft
    touch /run/ready
    exec sleep 600" &
  holder=$!
  holders+=("$holder")
  until [ -e "/proc/$holder/root/run/ready" ]; do sleep 0.1; done
  ip link add "port$n" type veth peer name eth0 netns "$holder"
  ip link set "port$n" master switch up
  nsenter -t "$holder" -n sh -ec "ip link set lo up; ip address add 10.99.0.$n/24 dev eth0; ip link set eth0 up
    ip route add default via 10.99.0.254"
  nsenter -t "$holder" -n -m -u weft daemon >&2 &
done

on_first() { nsenter -t "${holders[0]}" -n -m -u "$@"; }
services() { on_first weft service ls --format '{{.Name}} {{.Replicas}}' 2>/dev/null | sort | tr '\n' ' '; }
# Managers show the tasks of before the reboot until the nodes have reported: the nodes' own lists count.
tasks() {
  local holder
  for holder in "${holders[@]}"; do
    nsenter -t "$holder" -n -m -u weft ps --format '{{.Names}}' 2>/dev/null || true
  done | grep -cE '^(agent|rr|web)\.' || true
}
for _ in $(seq 600); do
  if [ "$(tasks)" = 7 ] && [ "$(services)" = 'agent 2/2 nowhere 0/1 rr 2/2 web 3/3 ' ]; then break; fi
  sleep 0.1
done
echo "services $(services)"
show() {
  # shellcheck disable=SC2046 # one argument for each name; names have no spaces
  on_first weft "$1" inspect --format "$3" $(on_first sh -c "$2")
}
show network 'weft network ls -q' 'network {{.Name}} {{.Id}}{{range .IPAM.Config}} {{.Subnet}}{{end}}'
show service 'weft service ls -q' 'service {{.Spec.Name}} {{.ID}}'
show service 'echo agent web' 'vips {{.Spec.Name}}{{range .Endpoint.VirtualIPs}} {{.Addr}}{{end}}'
show container 'weft ps -aq --no-trunc' \
  'container {{.Name}} {{.Id}} {{.State.Status}}{{range .NetworkSettings.Networks}} {{.IPAddress}}{{end}}'
# Autolock encrypts what the release has stored in the clear.
on_first weft cluster update --autolock >&2
echo "clear keys $(on_first grep -rl 'PRIVATE KEY' /var/lib/weft | wc -l)"
