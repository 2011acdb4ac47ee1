#!/bin/bash
# Runs a command, such as `cargo build --target aarch64-unknown-linux-gnu`, with the tools to build for arm64.
#
#   CROSS_RUST=DIR   an installation of Rust that has the standard library for arm64, if rustup cannot add it
set -euo pipefail

target=aarch64-unknown-linux-gnu
"$(dirname "$0")/setup.sh" cross >&2
[ -z "${CROSS_RUST:-}" ] || PATH=$CROSS_RUST/bin:$PATH
if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
  rustup target add $target >&2 || {
    echo "error: Rust's standard library for $target is missing" >&2
    echo "hint: micromamba create -p DIR -c conda-forge rust 'rust-std-$target>=1.100', and set CROSS_RUST=DIR" >&2
    exit 1
  }
fi
# The build of the shim inherits the variable.
CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc exec "$@"
