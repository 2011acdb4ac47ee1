#!/bin/bash
# Undoes `make install`, with the same variables. Settings and state are removed after a question on a terminal, or
# with PURGE=1.
set -euo pipefail
prefix=${1:?usage: uninstall.sh PREFIX}
root=${DESTDIR:-} unit_dir=${UNIT_DIR:-/etc/systemd/system} purge=${PURGE:-}
program=$prefix/bin/weft settings=$root/etc/weft

# Whether the installation is that of this host, and not a staged one or that of a user.
is_live() { [ -z "$root" ] && [ "$(id -u)" = 0 ]; }
has_systemd() { is_live && [ -d /run/systemd/system ]; }

remove_program() {
  rm -rf "$root$prefix/bin/.weft-install"
  rm -f "$root$program" "$root$prefix"/share/man/man1/weft{,-*}.1 \
    "$root$prefix/share/bash-completion/completions/weft" "$root$prefix"/share/zsh/*/_weft \
    "$root$prefix/share/fish/vendor_completions.d/weft.fish"
}

# Prints the program of the running daemon, if there is one.
running_program() {
  local pid path
  pid=$(ss -Hxap src @weft.daemon 2>/dev/null | sed -n '1s/.*pid=\([0-9]*\).*/\1/p') || return 0
  path=$(readlink "/proc/$pid/exe" 2>/dev/null) || return 0
  echo "${path% (deleted)}"
}

# The node, its settings and its unit belong to the installation whose daemon runs.
if is_live && other=$(running_program) && [ -e "$other" ] && ! [ "$other" -ef "$program" ]; then
  remove_program
  echo "kept the daemon of $other, with its settings and state"
  exit
fi
if [ -z "$purge" ] && [ -t 0 ] && is_live; then
  read -rp "Also remove all containers, images, volumes, the cluster membership and $settings? [y/N] " answer || true
  case $answer in y | Y | yes) purge=1 ;; esac
fi
if is_live && [ -x "$program" ]; then
  flags=(--force)
  [ "$purge" = 1 ] || flags+=(--keep-state)
  # The daemon must still run to leave its cluster. The advice to start it again does not apply.
  "$program" -H unix:///run/weft/weft.sock system reset "${flags[@]}" | sed '/systemctl start/d'
elif is_live && [ "$purge" = 1 ] && [ -e /var/lib/weft ]; then
  echo "warning: /var/lib/weft is kept, because $program cannot stop its containers" >&2
fi
# There may be no service to stop.
! has_systemd || systemctl disable --now weft 2>/dev/null || true

if [ "$purge" = 1 ]; then
  rm -rf "$settings"
else
  # An unchanged file holds nothing of the user's.
  ! cmp -s "$(dirname "$0")/weft.toml" "$settings/weft.toml" || rm "$settings/weft.toml"
  rmdir "$settings" 2>/dev/null || true
  for kept in "$settings" "$root/var/lib/weft"; do
    [ ! -e "$kept" ] || echo "kept $kept; to remove it: rm -r $kept"
  done
fi
remove_program
rm -f "$root$unit_dir/weft.service"
! has_systemd || systemctl daemon-reload
