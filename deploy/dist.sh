#!/bin/bash
# Writes static programs, their Debian packages, the clients for macOS, install.sh, NOTICES and SHA256SUMS to target/dist.
#
#   dist.sh [x86_64|aarch64|macos]...    by default all, but on arm64 not x86_64
#   LTO=1                                add link-time optimization, which needs 8 GB of memory
set -euo pipefail
cd "$(dirname "$0")/.."

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

own=$(uname -m) built=${CARGO_TARGET_DIR:-target} dist=target/dist
declare -A debian=([x86_64]=amd64 [aarch64]=arm64) wanted=()
[ $# -gt 0 ] || { set -- "$own" aarch64; wanted[macos]=optional; }
for name; do
  case ${name,,} in
    x86_64 | x86-64 | amd64) wanted[x86_64]=1 ;;
    aarch64 | arm64) wanted[aarch64]=1 ;;
    macos) wanted[macos]=1 ;;
    *) fail "unknown architecture $name" "x86_64, aarch64 or macos" ;;
  esac
done
[ "$own" = x86_64 ] || [ -z "${wanted[x86_64]:-}" ] || fail "cannot build for x86_64 on $own" "build on x86-64"
# Before 2.34, even /etc/hosts and DNS are plugins.
glibc=$(getconf GNU_LIBC_VERSION)
dpkg --compare-versions "${glibc#* }" ge 2.34 ||
  fail "a static program with $glibc resolves no names" "build on Debian 12, Ubuntu 22.04 or later"
# Missing tools must show before the first long build.
[ "$own" = aarch64 ] || [ -z "${wanted[aarch64]:-}" ] || deploy/cross.sh true

case ${LTO:-0} in
  0) ;;
  1) export CARGO_PROFILE_RELEASE_LTO=fat ;;
  *) fail "invalid value LTO=$LTO" "0 or 1" ;;
esac

# Builds the program of an architecture, and prints its path.
build() {
  local cargo=(cargo rustc --locked --release --package weft --features jemalloc --bin weft) target=$1-unknown-linux-gnu
  local static=(-- -C target-feature=+crt-static)
  if [ "$1" = x86_64 ]; then
    # Only the last crate gets the flag: macros cannot be built with it.
    "${cargo[@]}" "${static[@]}" && echo "$built/release/weft"
    return
  fi
  [ "$own" = aarch64 ] || cargo=(deploy/cross.sh "${cargo[@]}")
  # The static C library reaches 4,096 entries of the global offset table, which position-independent
  # code can exceed. On arm64, rustc links a static program at a fixed address anyway.
  CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS="-C relocation-model=static" \
    "${cargo[@]}" --target "$target" "${static[@]}" && echo "$built/$target/release/weft"
}

# The packages of both architectures take their manual pages from this program.
NATIVE=$(build "$own")
export NATIVE

# A program of the other architecture may stay only if it is of the same source.
cmp -s "$NATIVE" "$dist/weft-$own" || rm -rf $dist
mkdir -p $dist
deploy/notices.py >$dist/NOTICES
cp deploy/install.sh $dist
for machine in x86_64 aarch64; do
  [ -n "${wanted[$machine]:-}" ] || continue
  target=$machine-unknown-linux-gnu program=$NATIVE
  [ "$machine" = "$own" ] || program=$(build "$machine")
  [[ ! $(readelf --dynamic --program-headers "$program") =~ NEEDED|INTERP ]] ||
    fail "$program is not static" "readelf --dynamic shows the library that a crate has asked for"
  install -m 0755 "$program" "$dist/weft-$machine"
  deploy/deb.sh "$program" --variant static --target "$target" --output "$dist/weft-${debian[$machine]}.deb" >/dev/null
  (cd $dist && sha256sum weft-* >SHA256SUMS)
done
for machine in ${wanted[macos]:+aarch64 x86_64}; do
  if ! program=$(deploy/macos.sh "$machine"); then
    [ "${wanted[macos]}" = optional ] || exit 1
    echo "warning: $dist has no client for macOS on $machine" >&2
    continue
  fi
  install -m 0755 "$program" "$dist/weft-macos-${machine/aarch64/arm64}"
  (cd $dist && sha256sum weft-* >SHA256SUMS)
done
ls -d $dist/*
