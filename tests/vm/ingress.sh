#!/bin/sh
# A service with a secret and a published port, on a distribution's kernel with cgroup v2 and its own WireGuard.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

cluster --wireguard kernel
if [ "$VM" = 1 ]; then
  weft network create -d overlay -o encrypted shop >/dev/null
  echo tulip | weft secret create word - >/dev/null
  weft service create -d --name web --constraint node.hostname==vm2 --network shop -p 8080:80 --secret word \
    "$image" httpd -f -vv -h /run/secrets >/dev/null

  # The client is outside the cluster, behind the node without a task.
  unshare -n sh -c 'touch /tmp/outside; exec sleep 1000' &
  client=$!
  wait_for 60 test -e /tmp/outside
  ip link add outside type veth peer name eth0 netns "$client"
  ip address add 192.0.2.1/24 dev outside
  ip link set outside up
  nsenter -t "$client" -n sh -c 'ip address add 192.0.2.7/24 dev eth0; ip link set eth0 up'
  [ "$(wait_for 120 nsenter -t "$client" -n timeout 10 wget -qO- http://192.0.2.1:8080/word)" = tulip ]
  weft logs web.1 2>&1 | grep -q '192\.0\.2\.7'
  kill "$client"
  echo "a task on another node sees the client's address"
else
  weft run -d --name own --cpuset-cpus 0 --cpu-shares 512 --memory-reservation 16m "$image" sleep 1000 >/dev/null
  weft update --pids-limit 40 own >/dev/null
  [ "$(weft exec -w /sys/fs/cgroup own cat cpuset.cpus memory.low pids.max | xargs)" = "0 16777216 40" ]
  weft pause own >/dev/null
  [ "$(weft inspect -f '{{.State.Status}}' own)" = paused ]
  weft unpause own >/dev/null
  [ "$(weft stats --no-stream --format '{{.PIDs}}' own)" = 1 ]
  echo "limits, pause and stats work with cgroup v2"
fi
meet finished
