#!/bin/sh
# The steps that run on a server, as root: host.sh STEP ARGUMENT...
#
# They are a script because the way back from a bad program cannot rely on that program. The tools of busybox suffice.
# A step prints nothing before its end, so a lost connection does not interrupt it.
#
# Beside the program, in .weft-install:
#   new/      the uploaded files
#   old       the program before the last upgrade
#   tried     the program that a pending switch has put in place
#   pending   exists from a switch until the client has seen the node work
set -eu
umask 022
export PATH="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH" LC_ALL=C
unit_file=/etc/systemd/system/weft.service
unit_mark='# Upgrades replace this file. Change the service with: systemctl edit weft'

fail() { echo "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
has_systemd() { [ -d /run/systemd/system ]; }
is_packaged() { has dpkg-query && dpkg-query -L weft 2>/dev/null | grep -qxF "$program"; }
is_same_file() { [ -e "$1" ] && [ -e "$2" ] && [ "$(stat -Lc %d:%i "$1")" = "$(stat -Lc %d:%i "$2")" ]; }
# A process that has ended has no program, even before it is reaped.
is_alive() { [ -e "/proc/$1/exe" ]; }
checksum() { sha256sum | cut -d ' ' -f 1; }
now() { cut -d . -f 1 /proc/uptime; }

# Prints the names of a process's sockets in this network namespace.
sockets_of() {
  # shellcheck disable=SC2012 # the names are numbers
  inodes=$(ls -l "/proc/$1/fd" 2>/dev/null | sed -n 's/.* -> socket:\[\([0-9]*\)\]$/ \1 /p')
  [ -z "$inodes" ] || grep -a weft /proc/net/unix | grep -aF "$inodes" | sed 's|^[^/@]*||' | sort -u
}

# Prints the process of the daemon. Its program will be run as root, so those of users and containers must not count.
daemon() {
  grep -ls daemon /proc/[0-9]*/cmdline | cut -d / -f 1-3 | while read -r process; do
    case $(readlink "$process/exe") in */weft*) ;; *) continue ;; esac
    grep -qs '^Uid:.0.0' "$process/status" || continue
    is_same_file "$process/root" / || continue
    # A child of the daemon has its sockets until it runs another program, but only one thread.
    grep -qsE '^Threads:.([2-9]|..)' "$process/status" || continue
    if sockets_of "${process##*/}" | grep -qx @weft.daemon; then echo "${process##*/}"; break; fi
  done 2>/dev/null
}

# Prints the daemon's socket, if that is beyond doubt. The kernel lists the name that it had before it was renamed.
socket() { sockets_of "${pid:-0}" | sed -n 's|^\(/.*/weft\.sock\)\.next$|\1|p' | sed -n '1{$p;}'; }
answers() { [ -n "$(socket)" ] && timeout 20 "$program" -H "unix://$(socket)" info >/dev/null 2>&1; }

locate() {
  pid=$(daemon)
  if [ -n "$pid" ] && program=$(readlink "/proc/$pid/exe"); then
    program=${program% (deleted)}
  elif has weft; then
    program=$(readlink -f "$(command -v weft)")
  else
    program=/usr/local/bin/weft
  fi
  dir=${program%/*}/.weft-install
  [ ! -e "$dir" ] || [ "$(stat -c %u:%A "$dir" | tr S -)" = 0:drwx------ ] || fail "$dir must be a directory of root with mode 700"
}

# Waits for a step that an interrupted command has left running.
lock() {
  [ -d "$dir" ] || return 0
  exec 9<"$dir"
  flock 9
  locate
}

make_directory() { mkdir -p "${dir%/*}"; (umask 077; mkdir -p "$dir/new"); }

free_kib() {
  path=$1
  while [ ! -e "$path/" ]; do path=${path%/*}; done
  echo $(($(stat -fc '%a * %S' "$path/") / 1024))
}

# shellcheck source=/dev/null
step_facts() {
  lock
  echo "kernel=$(uname -r)"
  echo "machine=$(uname -m)"
  echo "hostname=$(uname -n)"
  [ ! -r /etc/os-release ] || (. /etc/os-release; echo "system=${NAME:-Linux} ${VERSION_ID:-}")
  echo "identity=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
  echo "program=$program"
  echo "program_room=$(free_kib "$dir")"
  echo "state_room=$(free_kib /var/lib/weft)"
  echo "socket=$(socket)"
  [ ! -e "$program" ] || echo installed=
  [ ! -e "$dir/pending" ] || echo pending=
  ! has_systemd || echo systemd=
  ! is_packaged || echo packaged=
  for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem; do
    [ ! -s $bundle ] || echo authorities=
  done
  [ ! -e /var/lib/weft/member.json ] || sed -n 's/.*"cluster": *"\([0-9a-f]*\)".*/cluster=\1/p' /var/lib/weft/member.json
  sed -n 's/^ *\([^ :]*\):.*/interface=\1/p' /proc/net/dev
  cat /proc/net/tcp* | sed -n 's/^ *[0-9]*: [0-9A-F]*:\([0-9A-F]*\) [0-9A-F:]* 0A .*/tcp=\1/p'
  cat /proc/net/udp* | sed -n 's/^ *[0-9]*: [0-9A-F]*:\([0-9A-F]*\) [0-9A-F:]* 07 .*/udp=\1/p'
  echo "time=$(date +%s)"
}

# Prints whether the daemon runs the program with this size and checksum.
step_runs() {
  if [ "$(stat -Lc %s "/proc/$pid/exe")" = "$1" ] && [ "$(checksum <"/proc/$pid/exe")" = "$2" ]; then echo yes; fi
}

# Stores the standard input: NAME CHECKSUM. It takes no lock, because a dead connection may hold it up for hours.
step_receive() {
  make_directory
  rm -f "$dir"/new/part.*
  part=$dir/new/part.$$
  trap 'rm -f "$part"' EXIT
  cat >"$part"
  [ "$(checksum <"$part")" = "$2" ] || fail "the upload of $1 has another checksum than the original"
  chmod 755 "$part"
  sync "$part"
  mv -f "$part" "$dir/new/$1"
}

# Prints the version of the uploaded program.
step_try() {
  if is_packaged && [ -e "$dir/new/weft.deb" ]; then
    [ "$(dpkg-deb --fsys-tarfile "$dir/new/weft.deb" | tar -xO --wildcards '*usr/bin/weft' | checksum)" = "$1" ] ||
      fail "the package does not contain the program beside it"
  fi
  timeout 60 "$dir/new/weft" --version
}

step_doctor() {
  tab=$(printf '\t')
  # Problems give the exit code 1.
  "$dir/new/weft" -H unix:///run/weft/weft.sock doctor --format "{{.Severity}}$tab{{.Check}}$tab{{.Text}}$tab{{.Fix}}" || [ $? = 1 ]
}

# Removes the uploads.
step_discard() {
  lock
  rm -rf "$dir/new"
  rmdir "$dir" 2>/dev/null || true
}

# Gives a file of the directory the program's name too.
put() {
  ! is_same_file "$1" "$program" || return 0
  rm -f "$dir/next"
  ln "$1" "$dir/next" && mv -f "$dir/next" "$program" && sync "${program%/*}"
}

put_unit() {
  { echo "$unit_mark"; grep -vxF "$unit_mark" "$1" | sed "s|\([= ]\)/usr/bin/weft|\1$program|"; } >$unit_file.new
  sync $unit_file.new
  mv -f $unit_file.new $unit_file
  systemctl daemon-reload
}

has_own_unit() { has_systemd && grep -qsxF "$unit_mark" $unit_file; }

# Prints each string of a file in /proc as a word for the shell.
quote() { tr '\0\n' '\n\1' <"$1" | sed "s/'/'\\\\''/g; s/.*/'&'/" | tr '\n\1' ' \n'; }

# Finds out how the daemon is started: as a unit, or else with arguments, variables, a directory and a log.
find_launch() {
  unit='' parent=1 arguments='weft daemon' variables=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  home=/ log=/var/log/weft.log
  if [ -z "$pid" ]; then
    ! has_systemd || unit=weft.service
    return
  fi
  if has_systemd; then
    unit=$(tr / '\n' <"/proc/$pid/cgroup" | grep '\.service$' | head -n 1)
    # A daemon that was started by hand may belong to the unit of sshd.
    [ -n "$unit" ] && [ "$(systemctl show --value --property MainPID "$unit")" = "$pid" ] || unit=''
  fi
  arguments=$(quote "/proc/$pid/cmdline") variables=$(quote "/proc/$pid/environ")
  parent=$(sed -n 's/^PPid:.//p' "/proc/$pid/status")
  [ ! -d "$(readlink "/proc/$pid/cwd")" ] || home=$(readlink "/proc/$pid/cwd")
  [ ! -f "$(readlink "/proc/$pid/fd/2")" ] || log=$(readlink "/proc/$pid/fd/2")
}

# Saves the result of find_launch for a later step, at which no daemon may run.
save_launch() {
  printf '%s\0' "unit=$unit" "parent=$parent" "arguments=$arguments" "variables=$variables" "home=$home" "log=$log" >"$dir/launch"
  sync "$dir/launch"
  mv -f "$dir/launch" "$dir/pending"
}

load_launch() { eval "export $(quote "$dir/pending")"; }

# Succeeds as soon as a command does: SECONDS COMMAND...
within() {
  until=$(($(now) + $1))
  shift
  until "$@"; do
    [ "$(now)" -le "$until" ] || return 1
    sleep 0.1
  done
}

has_ended() { ! is_alive "$1"; }
find_daemon() { pid=$(daemon); [ -n "$pid" ]; }
is_decided() { answers || has_ended "$pid"; }

stop() {
  if [ -n "$unit" ]; then systemctl stop "$unit"; return; fi
  [ -n "$pid" ] || return 0
  kill "$pid" 2>/dev/null || true
  within 30 has_ended "$pid" || kill -KILL "$pid"
  pid=''
}

# Starts the daemon unless it runs, and waits until it answers. Sets `why` if it does not.
start() {
  why="no answer within $patience s"
  if [ -n "$unit" ]; then
    since=$(date +%s)
    timeout "$patience" systemctl start "$unit" 2>/dev/null && within 5 find_daemon && within "$patience" is_decided &&
      is_alive "$pid" && return
    said=$(journalctl -q -o cat --since "@$since" -u "$unit" | sed -n 's/^error: //p' | tail -n 1)
    why="${said:-it has ended or does not answer}; see journalctl -u $unit"
    return 1
  fi
  (umask 077; mkdir -p "${log%/*}"; : >>"$log")
  earlier=$(stat -c %s "$log")
  # A supervisor, such as runit, starts the daemon itself.
  if ! find_daemon && { [ "$parent" = 1 ] || ! within 2 find_daemon; }; then
    (
      cd "$home"
      # shellcheck disable=SC3045 # dash and busybox have these options
      ulimit -n 1048576 2>/dev/null || ulimit -n "$(ulimit -Hn)"
      eval "set -- $arguments"
      shift
      set -- "$(command -v setsid)" "$program" "$@"
      # All users could read the arguments of `env -i`, and the address of a proxy may have a password.
      inherited=$(env | sed -n 's/^\([A-Za-z_][A-Za-z0-9_]*\)=.*/\1/p' | tr '\n' ' ')
      eval "command unset $inherited || true; for pair in $variables; do command export \"\$pair\" || true; done"
      exec "$@"
    ) </dev/null >>"$log" 2>&1 9<&- &
    pid=$!
  fi
  if within "$patience" is_decided; then
    is_alive "$pid" && return
    said=$(tail -c "+$((earlier + 1))" "$log" | sed -n 's/^error: //p' | tail -n 1)
    why=${said:-it has ended}
  fi
  why="$why; see $log"
  return 1
}

# Installs the uploaded program and unit where the host has none, and starts the daemon: SECONDS.
step_start() {
  patience=$1
  lock
  [ -e "$program" ] || put "$dir/new/weft"
  find_launch
  if [ -n "$unit" ]; then
    systemctl cat "$unit" >/dev/null 2>&1 || put_unit "$dir/new/weft.service"
    systemctl enable --quiet "$unit"
  fi
  start || fail "the daemon did not start: $why"
  rm -rf "$dir/new"
}

# Restarts the daemon with the uploaded program, or else with the former one: SECONDS.
step_switch() {
  patience=$1
  lock
  [ -e "$dir/new/weft" ] || fail "the upload is gone: another upgrade may be running"
  if can_go_back; then
    load_launch
  else
    [ -n "$pid" ] || fail "the daemon is not running"
    find_launch
    rm -f "$dir/old" "$dir/old.service"
    # The file may have been replaced since the daemon started, and only the daemon is known to work.
    if is_same_file "$program" "/proc/$pid/exe"; then ln "$program" "$dir/old"; else cp "/proc/$pid/exe" "$dir/old"; fi
    sync "$dir/old"
    ! has_own_unit || cp $unit_file "$dir/old.service"
    save_launch
    sync "$dir"
  fi
  ! has_own_unit || put_unit "$dir/new/weft.service"
  rm -f "$dir/tried"
  ln "$dir/new/weft" "$dir/tried"
  put "$dir/tried"
  stop
  start && return
  first=$why
  go_back || fail "the new daemon did not start: $first; nor did the former one: $why"
  fail "the new daemon did not start: $first; the host runs its former program again"
}

can_go_back() { [ -e "$dir/pending" ] && { is_same_file "$program" "$dir/tried" || is_same_file "$program" "$dir/old"; }; }

go_back() {
  why="cannot restore its program"
  put "$dir/old" || return
  if has_own_unit && [ -e "$dir/old.service" ]; then put_unit "$dir/old.service"; fi
  stop
  start || return
  rm -rf "$dir/pending" "$dir/tried" "$dir/new"
}

# Undoes a switch: SECONDS.
step_revert() {
  patience=$1
  lock
  can_go_back || fail "cannot go back: the program has been replaced since the upgrade"
  load_launch
  go_back && return
  # It may not understand what the new one has stored, and a daemon with a problem is better than none.
  first=$why
  put "$dir/tried"
  stop
  start || fail "the former daemon did not start: $first; nor did the new one: $why"
  fail "the former daemon did not start: $first; the host keeps the new program"
}

# Installs the uploaded package, whose program has proved itself: dpkg could not take it back. SECONDS.
step_package() {
  patience=$1
  lock
  load_launch
  said=$(DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install "$dir/new/weft.deb" 2>&1 9<&-) || fail "$said"
  pid=$(daemon)
  is_same_file "$program" "/proc/$pid/exe" || stop
  start || fail "the daemon did not start: $why"
}

# Completes a switch.
step_keep() {
  lock
  rm -rf "$dir/pending" "$dir/tried" "$dir/new"
}

main() {
  [ "$(uname -s)" = Linux ] || fail "it runs $(uname -s), not Linux"
  for tool in flock setsid sha256sum stat timeout; do has $tool || fail "it lacks the program $tool"; done
  step=$1
  shift
  set +e
  output=$(exec 2>&1; set -e; locate; "step_$step" "$@")
  code=$?
  printf '%s\n' "$output"
  return $code
}

main "$@"
