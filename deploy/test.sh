#!/bin/bash
# Runs all tests, with cargo-nextest if it is installed. Its configuration limits how many test clusters run at once;
# with plain cargo, the number of test threads does.
set -euo pipefail
cd "$(dirname "$0")/.."

[ "$(id -u)" = 0 ] || { echo "error: the tests create network namespaces and need root" >&2; exit 1; }
profile=default
[ "${WEFT_SOAK:-}" != 1 ] || profile=soak
# Always build the whole workspace, as `make check` does: with other selections, cargo enables other features and builds
# the libraries again. This also builds the programs that the tests start.
if cargo nextest --version >/dev/null 2>&1; then
  exec cargo nextest run --workspace --profile "$profile" </dev/null
fi
cargo test --workspace --exclude weft-tests </dev/null
cargo build --workspace </dev/null
skipped=(--skip release_package --skip arm64_node)
[ $profile != soak ] || skipped=()
exec cargo test -p weft-tests -- --test-threads 2 "${skipped[@]}" </dev/null
