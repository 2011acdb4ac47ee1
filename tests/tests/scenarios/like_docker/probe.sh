#!/bin/sh
# Prints what a program sees in its container, as lines of KEY=VALUE. Runs with busybox.
id=$(hostname)

# Prefixes the lines of the input, whose first word is the rest of the key.
each() { awk -v kind="$1" '{ key = $1; $1 = ""; print kind " " key "=" substr($0, 2) }'; }
# Prints the contents of files.
show() {
  kind=$1
  shift
  grep -Hs '' "$@" | awk -v kind="$kind" '{ at = index($0, ":"); key = substr($0, 1, at - 1)
    text[key] = text[key] substr($0, at + 1) ";" } END { for (key in text) print kind " " key "=" text[key] }'
}

{
  tr '\0' '\n' </proc/$$/environ | sed 's/^/env /'
  echo "process directory=$(pwd)"
  echo "process umask=$(umask)"
  # The fields are the group, the session and the terminal.
  awk '{ print "process leader=" ($1 == $5) ($1 == $6) ($7 != 0) }' /proc/$$/stat
  grep -E '^(Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp|SigBlk|Cpus_allowed_list):' /proc/$$/status | tr -d : | each process
  show process /proc/self/oom_score_adj /proc/self/personality
  awk 'NR > 1 { name = substr($0, 5, 21); sub(/ +$/, "", name); $0 = substr($0, 27); print "ulimit " name "=" $1 ":" $2 }' /proc/$$/limits
  for fd in 0 1 2; do echo "descriptor $fd=$(stat -Lc '%F %a %u:%g' /proc/$$/fd/$fd)"; done
  for fd in 3 4 5 6 7 8 9; do echo "descriptor $fd=$(readlink /proc/$$/fd/$fd)"; done

  find / /etc /dev /dev/pts /dev/net /run /work /new /sys/fs/cgroup -maxdepth 1 -print0 2>/dev/null | xargs -0 stat -c '%n %A %u:%g %t,%T %N' |
    tr -d "'" | awk '{ print "file " $1 "=" $2, $3, $4, $7 }'
  show text /etc/hostname /etc/hosts
  grep -v '^#' /etc/resolv.conf | grep . | each resolver

  # The mounts that no later one covers, with the options of the file systems in memory.
  awk '{ for (at = 7; $at != "-"; at++); type = $(at + 1); propagation = $7; sub(/:.*/, "", propagation)
    for (path in all) if (index(path, $5 "/") == 1) delete all[path]
    all[$5] = type " " $6 " " propagation " " (type ~ /tmpfs|devpts/ ? $(at + 3) : "") }
    END { for (path in all) print "mount " path "=" all[path] }' /proc/$$/mountinfo

  awk -F: '{ print "membership " $2 "=" ($3 == "/" ? "root" : "path") }' /proc/$$/cgroup
  (
    cd /sys/fs/cgroup || exit
    show cgroup memory/memory.limit_in_bytes memory/memory.memsw.limit_in_bytes cpu/cpu.cfs_quota_us \
      cpu/cpu.cfs_period_us cpu/cpu.shares cpuset/cpuset.cpus cpuset/cpuset.mems pids/pids.max \
      memory.max memory.swap.max cpu.max cpu.weight cpuset.cpus.effective pids.max
    sort devices/devices.list 2>/dev/null | sed 's/^/device /; s/ \([rwm]*\)$/=\1/'
  )

  (
    cd /proc/sys || exit
    show sysctl kernel/domainname kernel/shm* kernel/msg* fs/mqueue/* net/core/somaxconn net/ipv4/ip_* \
      net/ipv4/ping_* net/ipv4/tcp_keep* net/ipv4/conf/eth0/* net/ipv6/conf/lo/disable_ipv6 net/ipv6/conf/eth0/disable_ipv6
  )
  calls
} | sed -E "/^(env HOSTNAME|text .etc.hostname)=/s/=$id/=NAME/; s/[0-9a-f]{12};$/ID;/; s/172\.[0-9]*\.0\.[0-9]*/ADDRESS/g"
