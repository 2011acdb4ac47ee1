#!/bin/bash
# Builds the program of the previous release, unless it exists, and prints its path.
#
#   release.sh [release]    with the word, an optimized one
set -euo pipefail
cd "$(dirname "$0")/.."

version=0.5.0 commit=365d476f
home=${CARGO_TARGET_DIR:-$PWD/target}/releases
program=$home/$version/${1:+release/}weft
if [ ! -x "$program" ]; then
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  # With their old times, cargo would take the files for those of a release that it has built.
  git archive "$commit" | tar -x --touch -C "$source"
  (cd "$source" && CARGO_TARGET_DIR=$home/build CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet -p weft --profile "${1:-dev}") >&2
  install -D "$home/build/${1:-debug}/weft" "$program"
fi
echo "$program"
