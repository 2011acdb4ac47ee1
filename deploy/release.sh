#!/bin/bash
# Builds the program of an earlier release, unless it exists, and prints its path.
set -euo pipefail
cd "$(dirname "$0")/.."

version=${1:?usage: release.sh VERSION [release]}
case $version in
  0.1.0) commit=6a1a018 ;;
  0.2.0) commit=1ca916d6 ;;
  0.3.0) commit=48f737f4 ;;
  0.4.0) commit=4f2eac36 ;;
  *) echo "error: unknown release $version" >&2; exit 1 ;;
esac
home=${CARGO_TARGET_DIR:-$PWD/target}/releases
program=$home/$version/${2:+release/}weft
if [ ! -x "$program" ]; then
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  # With their old times, cargo would take the files for those of a release that it has built.
  git archive "$commit" | tar -x --touch -C "$source"
  (cd "$source" && CARGO_TARGET_DIR=$home/build CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet -p weft --profile "${2:-dev}") >&2
  install -D "$home/build/${2:-debug}/weft" "$program"
fi
echo "$program"
