#!/bin/sh
# A service manager restarts the daemon several times in the same cgroup, as systemd does.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

unit=/sys/fs/cgroup/system.slice/weft.service
mkdir -p "$unit"
for group in /sys/fs/cgroup /sys/fs/cgroup/system.slice; do
  echo '+memory +pids' >$group/cgroup.subtree_control
done

# The kernel does not allow processes in a cgroup whose children have controllers.
start() {
  sh -c 'echo $$ >"$0/cgroup.procs" && exec weft daemon' "$unit" </dev/null >>/var/log/weft.log 2>&1 &
  daemon_pid=$!
  wait_for 120 weft info >/dev/null
}
limits() { weft exec web cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/pids.max | xargs; }

start
weft run -d --name web -m 64m --pids-limit 50 --cpus 0.5 "$image" sleep 1000000
[ "$(limits)" = "67108864 50" ]
for _ in 1 2; do
  crash
  start
done
[ "$(limits)" = "67108864 50" ]
echo "the daemon restarts while a container with limits runs"
[ "$(cat "$unit/cgroup.procs")" = "$daemon_pid" ]
[ "$(find "$unit" -mindepth 1 -type d)" = "" ]
echo "the service's cgroup contains only the daemon"

# systemd disables controllers that none of its units needs.
group=$(echo /sys/fs/cgroup/weft/weft-[0-9a-f]*)
echo '-memory -pids -cpu' >/sys/fs/cgroup/weft/cgroup.subtree_control
[ ! -e "$group/memory.max" ]
crash
start
[ "$(limits)" = "67108864 50" ]
echo "lost limits are restored"

# The first steps of Docker in Docker, with a threaded and a frozen child.
# shellcheck disable=SC2016
weft run -d --name nest --privileged --stop-timeout 1 --health-cmd 'test -e /dev/nested' --health-interval 3s "$image" sh -ec '
  cd /sys/fs/cgroup; mkdir -p init/thread cold; echo 1 >init/cgroup.procs
  until echo +memory >cgroup.subtree_control; do sleep 1; done
  sleep 1000000 & echo $! >cold/cgroup.procs; echo 1 >cold/cgroup.freeze
  echo threaded >init/thread/cgroup.type; echo 1 >init/thread/cgroup.threads
  touch /dev/nested; exec sleep 1000000'
is_healthy() { weft ps | grep -q '(healthy)'; }
wait_for 60 is_healthy
[ "$(weft exec nest cat /proc/self/cgroup)" = 0::/init/thread ]
[ "$(weft top nest | grep -c 'sleep 1000000')" = 2 ]
weft pause nest
weft unpause nest
weft restart nest
wait_for 60 is_healthy
echo "a container with its own cgroups is entered and restarted"

weft rm -f web nest
kill "$daemon_pid"
wait "$daemon_pid"
[ "$(find /sys/fs/cgroup -name 'weft*' -not -name weft.service)" = "" ]
echo "no cgroup is left of the last container"
