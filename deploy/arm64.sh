#!/bin/bash
# Builds the program for arm64 on an x86-64 host, and prints its path. Arguments go to `cargo build`.
set -euo pipefail
cd "$(dirname "$0")/.."

target=aarch64-unknown-linux-gnu
deploy/setup.sh arm64 >&2
if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
  rustup target add $target >&2 || {
    echo "error: Rust's standard library for $target is missing" >&2
    echo "hint: install Rust with rustup, or add that library with your package manager" >&2
    exit 1
  }
fi
# The build of the shim inherits the variable.
CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc cargo build --package weft --target $target "$@" >&2
profile=debug
[[ " $* " != *" --release "* ]] || profile=release
echo "${CARGO_TARGET_DIR:-$PWD/target}/$target/$profile/weft"
