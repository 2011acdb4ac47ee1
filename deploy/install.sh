#!/bin/sh
# Downloads and installs Weft. The last line starts it, so that a truncated copy does nothing.
set -eu

USAGE='usage: install.sh [--prefix DIR] [--all] ADDRESS

  ADDRESS       URL of the directory with the files of a version
  --prefix DIR  install as DIR/bin/weft (default /usr/local)
  --all         keep the files for all servers in DIR/lib/weft (default on macOS)'
SERVER_FILES='weft-x86_64 weft-aarch64 weft-amd64.deb weft-arm64.deb'

fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}

has() { command -v "$1" >/dev/null; }

read_arguments() {
  prefix=/usr/local
  address=
  all=
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) echo "$USAGE" && exit ;;
      --all) all=1 ;;
      --prefix=*) prefix=${1#*=} ;;
      --prefix)
        prefix=${2:-}
        [ $# -lt 2 ] || shift
        ;;
      -*) fail "unknown option $1" "install.sh --help" ;;
      *://*)
        [ -z "$address" ] || fail "two addresses were given" "install.sh --help"
        address=${1%/}
        ;;
      *) fail "$1 is not a URL" "begin it with https://, or with file:// for a directory" ;;
    esac
    shift
  done
  [ -n "$prefix" ] || fail "--prefix needs a directory" "install.sh --help"
  [ -n "$address" ] || fail "the address of the downloads is missing" "install.sh --help"
}

choose_program() {
  system=$(uname -s)
  machine="$system $(uname -m)"
  case $machine in
    'Linux x86_64') program='weft-x86_64' ;;
    'Linux aarch64' | 'Linux arm64') program='weft-aarch64' ;;
    'Darwin x86_64' | 'Darwin arm64')
      program=weft-macos-${machine#* }
      all=1
      ;;
    *) fail "Weft has no binary for $machine" "use Linux, WSL 2 or macOS, on x86-64 or arm64" ;;
  esac
}

download() {
  if has curl; then
    curl --fail --silent --show-error --location --globoff --connect-timeout 30 --speed-time 60 \
      --output "$work/$1" "$address/$1"
  else
    wget -q -O "$work/$1" "$address/$1"
  fi || fail "cannot download $address/$1" "give the URL of the directory that has SHA256SUMS"
}

listed_sum() {
  tr -d '\r*' <"$work/SHA256SUMS" | awk -v name="$1" '$2 == name || $2 == "./" name { print tolower($1); exit }'
}

download_checked() {
  download "$1"
  if has sha256sum; then sum=$(sha256sum <"$work/$1"); else sum=$(shasum -a 256 <"$work/$1"); fi
  [ "${sum%% *}" = "$(listed_sum "$1")" ] ||
    fail "the checksum of $1 is not the one in SHA256SUMS" "nothing was installed; try again, or use another server"
  chmod 755 "$work/$1"
}

keep_server_files() {
  for name in $SERVER_FILES; do
    [ "$name" = "$program" ] || [ -z "$(listed_sum "$name")" ] || download_checked "$name"
  done
  mkdir -p "$prefix/lib/weft" || fail "cannot write to $prefix/lib" "use sudo, or --prefix ~/.local"
  # A file of an earlier version must not stay beside the new ones.
  for name in $SERVER_FILES; do rm -f "$prefix/lib/weft/$name"; done
  mv -f "$work"/weft-* "$work/SHA256SUMS" "$prefix/lib/weft"
}

main() {
  read_arguments "$@"
  choose_program
  has curl || has wget || fail "curl and wget are missing" "install one of them"
  has sha256sum || has shasum || fail "sha256sum and shasum are missing" "install one of them"
  [ ! -d "$prefix/bin/.weft-install" ] ||
    fail "$prefix/bin/weft is the program of a node" "install with another --prefix, and run: weft cluster upgrade"
  [ ! -d "$prefix/bin/weft" ] || fail "$prefix/bin/weft is a directory" "remove it, or give another --prefix"

  umask 022
  # A directory beside the target allows an atomic rename, and /tmp may forbid programs.
  work=$(mkdir -p "$prefix/bin" && mktemp -d "$prefix/bin/.weft-download.XXXXXX") ||
    fail "cannot write to $prefix/bin" "use sudo, or --prefix ~/.local"
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM

  download SHA256SUMS
  [ -n "$(listed_sum "$program")" ] ||
    fail "$address/SHA256SUMS does not list $program" "use a version that was built for $machine"
  download_checked "$program"
  version=$("$work/$program" --version) || fail "$program does not run here" "nothing was installed"
  if [ "$system" = Darwin ]; then
    # This client looks for the programs of servers beside its own file.
    ln -s "../lib/weft/$program" "$work/weft"
  else
    cp "$work/$program" "$work/weft"
  fi
  [ -z "$all" ] || keep_server_files
  mv -f "$work/weft" "$prefix/bin/weft"

  printf 'Installed %s as %s\n' "$version" "$prefix/bin/weft"
  [ "$(command -v weft)" = "$prefix/bin/weft" ] ||
    printf 'warning: to run it as weft, put %s first in PATH\n' "$prefix/bin" >&2
}

main "$@"
