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

weft rm -f web
kill "$daemon_pid"
wait "$daemon_pid"
[ "$(find /sys/fs/cgroup -name 'weft*' -not -name weft.service)" = "" ]
echo "no cgroup is left of the last container"
