#!/bin/sh
# Runs /lab/script in a VM. Standard error takes the values of `tell` to the test, and standard input brings those of
# the other VMs.
exec 3>&2 2>&1 4<&0 </dev/null
echo 1 >/proc/sys/kernel/panic_on_oops

mkdir -p /run/told
while read -r from key value <&4; do
  echo "$value" >/run/told/new && mv /run/told/new "/run/told/$from.$key"
done &

# The container image. Its links must be relative to it.
if [ ! -d /srv/busybox ]; then
  for below in bin dev etc proc root sys tmp www; do mkdir -p "/srv/busybox/$below"; done
  cp /bin/busybox /srv/busybox/bin/
  chroot /srv/busybox /bin/busybox --install -s /bin
  echo root:x:0:0:root:/root:/bin/sh >/srv/busybox/etc/passwd
  echo 'hosts: files dns' >/srv/busybox/etc/nsswitch.conf
fi

sh /lab/script 4<&-
code=$?
if [ $code != 0 ] && [ -s /var/log/weft.log ]; then
  echo "--- end of the daemon's log"
  tail -n 30 /var/log/weft.log
fi
exit $code
