#!/bin/bash
# Builds the program for arm64 on an x86-64 host, and prints its path. Arguments go to `cargo build`.
set -euo pipefail
cd "$(dirname "$0")/.."

target=aarch64-unknown-linux-gnu
deploy/setup.sh arm64 >&2
deploy/cross.sh cargo build --package weft --features jemalloc --target $target "$@" >&2
profile=debug
[[ " $* " != *" --release "* ]] || profile=release
echo "${CARGO_TARGET_DIR:-$PWD/target}/$target/$profile/weft"
