#!/bin/sh
# Prepares firewalld and ufw for one host of the lab, from the packages that deploy/setup.sh has unpacked. Their programs
# are then in /run/firewall/bin, and all their files below /run, which belongs to this host alone.
set -eu
from=/usr/local/lib/weft-tests/firewalls
own=/run/firewall
[ -d $from ] || { echo "$from is missing: run deploy/setup.sh test" >&2; exit 1; }
mount -t tmpfs -o mode=755 none /run
mkdir -p /run/dbus $own/bin $own/lib/ufw
cp -r $from/etc $own

wrap() { # PROGRAM [OPTION...]
  printf '#!/bin/sh\nPYTHONPATH=%s exec /usr/bin/python3 %s "$@"\n' $from/usr/lib/python3/dist-packages "$from/$*" \
    >"$own/bin/${1##*/}"
  chmod +x "$own/bin/${1##*/}"
}
wrap usr/bin/firewall-cmd
wrap usr/sbin/firewalld --nofork --nopid --log-file $own/log --system-config $own/etc/firewalld \
  --default-config $from/usr/lib/firewalld
wrap usr/sbin/ufw --rootdir=$own --datadir=$own

cp $from/usr/share/ufw/iptables/*.rules $from/usr/share/ufw/ufw.conf $own/etc/ufw
find $from -name 'ufw-init*' -exec cp {} $own/lib/ufw ';'
mkdir $own/usr
ln -s /usr/sbin $own/usr/sbin
# Modules and some kernel parameters belong to the whole machine.
sed -i '/^IPT_SYSCTL=/d; /^IPT_MODULES=/d' $own/etc/default/ufw

# Without polkit on the bus, firewalld obeys root.
cat >$own/bus.conf <<END
<busconfig>
  <listen>unix:path=/run/dbus/system_bus_socket</listen>
  <policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>
END
dbus-daemon --config-file $own/bus.conf --fork --nopidfile </dev/null >/dev/null 2>&1
