#!/bin/bash
# Checks the libraries against deny.toml. Only advisories need the network.
#
#   deny.sh [licenses|bans|sources|advisories]...
set -euo pipefail
cd "$(dirname "$0")/.."

version=0.19.0
prebuilt=$PWD/target/deny
PATH=$PATH:$prebuilt/bin
if ! command -v cargo-deny >/dev/null; then
  echo "installing: cargo-deny"
  # Building it takes minutes.
  if ! command -v micromamba >/dev/null || ! micromamba create -qy -p "$prebuilt" -c conda-forge cargo-deny=$version; then
    CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug cargo-deny@$version
  fi
fi
cargo deny --locked check --hide-inclusion-graph "$@"
