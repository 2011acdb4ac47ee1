#!/bin/sh
# Installation, upgrade, reboot, removal and purge of the Debian package.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

package=/lab/weft.deb
# Uses bash, because the static busybox of another release cannot resolve names.
answers() {
  timeout 3 bash -c "exec 3<>/dev/tcp/10.99.0.1/$1; printf 'GET / HTTP/1.0\r\n\r\n' >&3; cat <&3" | grep -q hello
}
# Prints the first process of the container, which must remain the same.
process() { weft inspect --format '{{.State.Pid}}' web; }
limited() { grep -qx 67108864 "/sys/fs/cgroup$(cut -d: -f3 "/proc/$first/cgroup")/memory.max"; }
same() { wait_for 60 weft info >/dev/null && wait_for 60 answers 8080 && [ "$(process)" = "$first" ] && limited; }
# In the static busybox of Debian 11, only nslookup can resolve names.
reached() {
  weft exec site.1 ping -c 1 "$(weft exec site.1 nslookup -type=a 1.site | sed -n 's/^Address: //p')"
}
logged() { journalctl -t site | grep -q response:200; }
install_package() { apt-get install -y --reinstall "$package" >/root/apt.log 2>&1 || { cat /root/apt.log; return 1; }; }

# Lists the network state of the kernel and everything with Weft's name, except the files of the lab.
host() {
  ip -o link | cut -d: -f2
  ip -4 rule; ip -6 rule; ip route show table all | grep -v ' dev eth0 '
  nft list ruleset
  grep -i weft /proc/self/mountinfo || true
  # shellcheck disable=SC2009 # lists names without process IDs, which differ between calls
  ps -eo comm | grep -i weft || true
  find / -xdev -iname '*weft*' -not -path '/proc/*' -not -path '/lab/*' -not -path '/var/log/*'
  find /sys/fs/cgroup /run -iname '*weft*'
}

# The daemon must work without the nft program, which is only used to inspect the rules.
mkdir -p /lab/hidden
[ ! -x /usr/sbin/nft ] || mv /usr/sbin/nft /lab/hidden/nft
nft() { /lab/hidden/nft "$@"; }

# This script starts before the boot is complete, which takes minutes on a busy host.
systemctl is-system-running --wait >/dev/null || systemctl --failed
# The test restarts the machine after this part, and runs the script again.
if [ ! -e /root/before ]; then
  host >/root/before
  echo hello >/srv/busybox/www/index.html
  install_package
  [ "$(systemctl is-enabled weft)" = enabled ]
  weft info >/dev/null
  echo "the package installs a running, enabled daemon"
  weft run -d --name web --restart always --stop-timeout 1 --memory 64m -p 8080:80 "$image" httpd -f -h /www
  first=$(process)
  same
  systemctl restart weft
  same
  echo "a container keeps running while the daemon restarts"
  cp /etc/weft/weft.toml /root/settings
  echo 'bipp = "10.7.0.1/24"' >>/etc/weft/weft.toml
  if systemctl restart weft; then exit 1; fi
  # A unit that waits for its restart is "activating".
  [ "$(systemctl is-active weft)" = failed ]
  [ "$(systemctl show --value --property ExecMainStatus weft)" = 78 ]
  cp /root/settings /etc/weft/weft.toml
  # One more than systemd's default limit.
  for _ in 1 2 3 4 5 6; do systemctl restart weft; done
  same
  echo "bad settings are not retried, and corrected ones start at once"
  systemctl kill --signal KILL --kill-who main weft
  same
  echo "a container keeps running when the daemon is killed"
  install_package
  same
  echo "a container keeps running during an upgrade"
  weft run -d --name tidy --stop-signal USR1 "$image" sh -c 'trap "exit 42" USR1; sleep 1000 & wait'
  exit
fi

wait_for 60 weft info >/dev/null || { journalctl --boot --unit weft --no-pager; exit 1; }
# Only Weft knows this signal: systemd would send SIGTERM.
[ "$(weft wait tidy)" = 42 ]
echo "a shutdown stops containers with their own signal"
wait_for 60 answers 8080
echo "a container restarts after a reboot"
apt-get remove -y weft >/root/apt.log 2>&1
[ -d /var/lib/weft/containers ]
if answers 8080; then exit 1; fi
install_package
wait_for 60 answers 8080
echo "a container restarts after the package was removed and reinstalled"
weft cluster init >/dev/null
weft network create -d overlay front
weft service create -q --name site --network front -p 8081:80 --log-driver journald --log-opt tag=site \
  "$image" httpd -f -v -h /www
wait_for 60 answers 8081
wait_for 60 reached
wait_for 60 logged
echo "a service answers on its published port and logs to the journal"
apt-get purge -y weft >/root/apt.log 2>&1
host >/root/after
diff /root/before /root/after || { cat /root/apt.log; exit 1; }
echo "nothing is left after a purge"
