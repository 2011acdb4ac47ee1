#!/bin/bash
# Copies the program, its manual pages, completions and configuration file below a directory, for the package and
# `make install`. NATIVE names a program that runs on this host; PROGRAM is then copied unchanged.
set -euo pipefail
usage="usage: stage.sh PROGRAM ROOT [PREFIX]"
program=${1:?$usage} root=${2?$usage} prefix=${3:-/usr}
here=$(dirname "$0")

install -D -m 0755 "$program" "$root$prefix/bin/weft"
[ -n "${NATIVE:-}" ] || strip "$root$prefix/bin/weft"
program=${NATIVE:-$program}
install -d "$root$prefix/share/man/man1"
"$program" man "$root$prefix/share/man/man1"
completion() { # SHELL FILE
  install -d "$root$prefix/share/$(dirname "$2")"
  "$program" completion "$1" >"$root$prefix/share/$2"
}
completion bash bash-completion/completions/weft
completion zsh "zsh/$([ "$prefix" = /usr ] && echo vendor-completions || echo site-functions)/_weft"
completion fish fish/vendor_completions.d/weft.fish
# Keep an existing configuration file.
[ -e "$root/etc/weft/weft.toml" ] || install -D -m 0644 "$here/weft.toml" "$root/etc/weft/weft.toml"
