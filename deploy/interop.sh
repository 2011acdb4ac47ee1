#!/bin/bash
# Tests Weft with current releases of other programs. STACKS names a directory of stack files to deploy as well,
# COMPOSE a checkout of docker/compose, and REQUESTS a recording of requests to the Engine API.
set -euo pipefail
cd "$(dirname "$0")/.."

clients=$PWD/target/clients
if [ ! -x "$clients/bin/rclone" ]; then
  command -v micromamba >/dev/null || {
    echo "error: micromamba is missing" >&2
    echo "hint: install it; it fetches the programs that Debian lacks from conda-forge" >&2
    exit 1
  }
  micromamba create -qy -p "$clients" -c conda-forge cni docker-cli docker-compose netavark nomad podman rclone traefik
fi
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
  fuse3 libvirt-clients libvirt-daemon-driver-qemu python3-venv python3-yaml </dev/null >/dev/null
# The kernel of the machines that qemu and libvirt boot.
kernel=target/interop-kernel
if [ ! -d $kernel ]; then
  rm -rf $kernel.new && mkdir -p $kernel.new
  package=$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2; exit }')
  (cd $kernel.new && apt-get download -qq -o APT::Sandbox::User=root "$package" && dpkg-deb -x ./*.deb .)
  mv $kernel.new $kernel
fi
deploy/docker-py.sh
deploy/go-example.sh

skipped=()
[ -n "${STACKS:-}" ] || skipped=(--skip stack_files)
[ -n "${COMPOSE:-}" ] || skipped+=(--skip scenarios_of_compose)
make build
[ -z "${REQUESTS:-}" ] || REQUESTS=$(realpath "$REQUESTS") cargo test --workspace --test requests -- --ignored
COMPOSE=$(realpath "${COMPOSE:-.}") STACKS=$(realpath "${STACKS:-.}") WEFT_TEST_CLIENTS=$clients/bin cargo test --workspace --test scenarios -- \
  --include-ignored --test-threads 2 "${skipped[@]}" interop:: docker_api:: </dev/null
cargo test --workspace --test swarm -- --ignored tutorials:: </dev/null
