#!/bin/sh
# Weft behind Debian's firewalld, with systemd and polkit. A network namespace is another machine, with a second node.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

other() { nsenter --net=/run/netns/other "$@"; }
second() { other weft -H unix:///run/second/weft.sock "$@"; }
works() {
  wait_for 120 weft exec web timeout 20 wget -qO- http://10.98.0.2:7000/ >/dev/null
  wait_for 120 other timeout 20 busybox wget -qO- http://10.98.0.1:8080/ >/dev/null
  wait_for 120 weft exec web timeout 20 wget -qO- http://far/ >/dev/null
}

systemctl is-system-running --wait >/dev/null || systemctl --failed
wait_for 300 firewall-cmd --state
ip netns add other
ip link add lan type veth peer name eth0 netns other
ip address add 10.98.0.1/24 dev lan
ip link set lan up
other sh -c 'ip address add 10.98.0.2/24 dev eth0; ip link set eth0 up; ip link set lo up'
echo hello >/srv/busybox/www/index.html
other busybox httpd -p 7000 -h /srv/busybox/www

daemon
other weft daemon --state-dir /var/lib/second --run-dir /run/second --node-name second </dev/null >/var/log/second.log 2>&1 &
wait_for 120 second info >/dev/null
weft cluster init --advertise-addr 10.98.0.1 >/dev/null
second cluster join --token "$(weft cluster join-token -q worker)" 10.98.0.1:2377
weft network create -d overlay --attachable shop
weft service create -q --name far --network shop --constraint node.hostname==second "$image" httpd -f -h /www
weft run -d --name web --network shop --stop-timeout 1 -p 8080:80 "$image" httpd -f -h /www 2>&1 | grep 'is open.*firewalld'
works
weft doctor | grep 'ok.*firewall: test packets'
echo "a cluster works behind firewalld"

firewall-cmd --reload
works
systemctl restart firewalld
works
firewall-cmd --zone=weft --list-interfaces | grep wb
echo "the cluster works after a reload and a restart"

weft system reset --force &
wait "$daemon_pid" || true
wait $!
if { firewall-cmd --get-active-zones; firewall-cmd --list-rich-rules; ls -R /etc/firewalld; } | grep 'weft\|wb\|2377'; then
  exit 1
fi
echo "a reset leaves nothing in firewalld"
