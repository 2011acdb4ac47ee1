#!/bin/sh
# AppArmor, which Debian's kernels turn on.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

label=/proc/self/attr/apparmor/current
profile() { weft run --rm "$@" "$image" cat $label; } # [OPTION...]
# Succeeds if a command fails and prints the text.
refused() { # TEXT COMMAND...
  text=$1; shift
  if "$@" >/run/said 2>&1; then echo "not refused: $*"; return 1; fi
  grep -q "$text" /run/said || { cat /run/said; return 1; }
}

mount -t securityfs securityfs /sys/kernel/security
parser=$(command -v apparmor_parser)
mv "$parser" /root
daemon
weft run -d --name early "$image" sleep 1000000 >/dev/null
weft doctor | grep 'warning.*apparmor_parser is missing'
weft info | grep 'AppArmor: not used: apparmor_parser is missing'
refused 'apparmor_parser is missing' profile --security-opt apparmor=docker-default
echo "without the parser, containers run and doctor warns"

mv /root/apparmor_parser "$parser"
weft run -d --name own --init -t "$image" sleep 1000000 >/dev/null
[ "$(weft exec own cat /proc/1/attr/apparmor/current)" = "weft-default (enforce)" ]
[ "$(weft exec -u 7 own cat $label)" = "weft-default (enforce)" ]
[ "$(profile --security-opt no-new-privileges)" = "weft-default (enforce)" ]
[ "$(weft inspect -f '{{.AppArmorProfile}}' own)" = weft-default ]
# A command gets the profile of the running container, or it could not signal its processes.
[ "$(weft exec early cat $label)" = unconfined ]
weft exec own sh -ec 'sleep 100 & kill $!; readlink /proc/1/exe; echo 5 >/proc/self/oom_score_adj; ping -c 1 127.0.0.1'
weft stop own >/dev/null
[ "$(weft inspect -f '{{.State.ExitCode}}' own)" = 143 ]
weft doctor | grep 'ok.*weft-default'
weft info --format '{{.SecurityOptions}}' | grep name=apparmor
echo "containers and their commands get the default profile"

mkdir /srv/busybox/opt
cp /bin/busybox /srv/busybox/opt/cat
apparmor_parser --replace <<-PROFILES
	profile strict /opt/cat flags=(attach_disconnected) { /opt/cat mr, }
	profile sender /root/kill { file, signal, capability, }
	profile guest flags=(attach_disconnected) { file, signal, capability, network, unix, mount, umount, pivot_root, ptrace, }
	profile own flags=(attach_disconnected) { file, deny /etc/passwd r, }
	PROFILES
refused 'Permission denied' weft run --rm --security-opt apparmor=unconfined "$image" /opt/cat /etc/passwd
weft run --rm "$image" sh -c '/opt/cat /etc/passwd' | grep root
weft run --rm --cap-add SYS_ADMIN "$image" sh -c '/opt/cat /etc/passwd' | grep root
[ "$(profile --privileged)" = unconfined ]
echo "the host's profiles reach only unconfined containers"

strict="--security-opt apparmor=docker-default"
# shellcheck disable=SC2086 # two words
{
  refused 'Permission denied' weft run --rm $strict --cap-add SYS_ADMIN "$image" mount -t tmpfs none /tmp
  forward='echo 1 >/proc/sys/net/ipv4/ip_forward'
  open="--security-opt systempaths=unconfined --cap-add NET_ADMIN"
  refused 'Permission denied' weft run --rm $strict $open "$image" sh -c "$forward"
  weft run --rm $open "$image" sh -c "$forward"
}
weft run --rm --cap-add SYS_ADMIN "$image" mount -t tmpfs none /tmp
echo "the default profile refuses mounts, and options relax it"

weft run -d --name named -u 7 --security-opt apparmor=own "$image" sleep 1000000 >/dev/null
[ "$(weft exec named cat /proc/1/attr/apparmor/current)" = "own (enforce)" ]
refused 'Permission denied' weft exec named cat /etc/passwd
refused '"other": not loaded' profile --security-opt apparmor=other
echo "a named profile applies, and a missing one is refused"

cp /bin/busybox /root/kill
weft run -d --name victim "$image" sleep 1000000 >/dev/null
/root/kill -9 "$(weft inspect -f '{{.State.Pid}}' victim)"
[ "$(weft wait victim)" = 137 ]
echo "a confined program of the host can signal a container"

printf weft-default >/sys/kernel/security/apparmor/.remove
[ "$(profile)" = "weft-default (enforce)" ]
echo "a removed profile is loaded again"

crash
# The profile of this shell, and so of the daemon, allows no change to another one.
printf 'changeprofile guest' >$label
daemon
[ "$(profile)" = "guest (enforce)" ]
weft info | grep 'AppArmor: not used: cannot change to weft-default'
echo "a daemon that cannot use its profiles still runs containers"
