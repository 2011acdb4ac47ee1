#!/bin/sh
# vm1 is an x86-64 machine and vm2 an arm64 one. They form a cluster, whose tasks reach each other.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

arch=$(uname -m)
other=$((3 - VM))
# An image with this machine's bash and the shared C library.
glibc=/srv/glibc
cp -a /srv/busybox $glibc
for file in $(LD_TRACE_LOADED_OBJECTS=1 /bin/bash | grep -o '/[^ ]*'); do
  mkdir -p "$glibc${file%/*}"
  cp "$file" "$glibc$file"
done
cp /bin/bash $glibc/bin
echo "$arch" >$glibc/www/arch

cluster --wireguard userspace
if [ "$VM" = 1 ]; then
  echo "nodes: $(weft node inspect --format '{{.Description.Platform.Architecture}}' vm1 vm2 | xargs)"
  weft network create -d overlay plain >/dev/null
  weft network create -d overlay -o encrypted sealed >/dev/null
  for n in 1 2; do
    weft service create -d --name "plain$n" --constraint "node.hostname==vm$n" --network plain -p "808$n:80" \
      rootfs:$glibc bash -c 'httpd -f -h /www' >/dev/null
    weft service create -d --name "sealed$n" --constraint "node.hostname==vm$n" --network sealed \
      rootfs:$glibc httpd -f -h /www >/dev/null
  done
else
  weft run --rm rootfs:$glibc bash -ec '[ -d /www ]; grep -q "Seccomp:.2" /proc/self/status; ! unshare -U true'
  echo "a program with glibc runs on $arch under the filter"

  weft run -d --name own --init -t -m 64m --pids-limit 40 --health-cmd true --health-interval 5s \
    "$image" sleep 1000000 >/dev/null
  weft exec -t own tty | grep -q /dev/pts/
  [ "$(weft exec -w /sys/fs/cgroup own cat memory.max pids.max | xargs)" = "67108864 40" ]
  is_healthy() { [ "$(weft inspect -f '{{.State.Health.Status}}' own)" = healthy ]; }
  wait_for 300 is_healthy
  weft stop own >/dev/null
  [ "$(weft inspect -f '{{.State.ExitCode}}' own)" = 143 ]
  echo "terminal, init, limits and health checks work"

  weft commit own small >/dev/null
  [ "$(weft run --rm small /bin/uname -m)" = "$arch" ]
  echo "an image is made for $(weft image inspect -f '{{.Architecture}}' small) and runs"
fi
tell arch "$arch"
theirs=$(wait_for 900 cat "/run/told/$other.arch")

for network in plain sealed; do
  own=$(container "$network$VM")
  [ "$(wait_for 300 weft exec "$own" timeout 20 wget -qO- "http://$network$other/arch")" = "$theirs" ]
done
echo "tasks on $arch reach the other node over plain and encrypted overlays"
[ "$(wait_for 300 timeout 20 wget -qO- "http://10.99.0.$VM:808$other/arch")" = "$theirs" ]
echo "a port that is published on $arch leads to a task on $theirs"

tell reached
wait_for 900 cat "/run/told/$other.reached" >/dev/null
if [ "$VM" = 1 ]; then
  weft node promote vm2 >/dev/null
  wait_for 600 cat /run/told/2.manager >/dev/null
  echo "a manager on $theirs has the state of the cluster"
else
  is_manager() { weft info --format '{{.Swarm.ControlAvailable}}' | grep -q true && weft service inspect plain1; }
  wait_for 600 is_manager >/dev/null
  tell manager
fi
