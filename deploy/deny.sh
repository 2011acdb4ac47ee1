#!/bin/bash
# Checks the libraries against deny.toml. Only advisories need the network.
#
#   deny.sh [licenses|bans|sources|advisories]...
set -euo pipefail
cd "$(dirname "$0")/.."

if ! command -v cargo-deny >/dev/null; then
  echo "installing: cargo-deny"
  CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug cargo-deny@0.19.0
fi
cargo deny --locked check --hide-inclusion-graph "$@"
