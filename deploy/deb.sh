#!/bin/bash
# Builds the Debian package and prints its path.
#
#   deb.sh [PROGRAM] [OPTION OF CARGO-DEB...]      PROGRAM defaults to target/release/weft
set -euo pipefail
cd "$(dirname "$0")/.."
program=${1:-target/release/weft}
shift || true
files=target/package
rm -rf "$files"
deploy/stage.sh "$program" "$files"
deploy/notices.py >"$files/NOTICES"
cargo deb --quiet --package weft --no-build --no-strip "$@"
