#!/bin/bash
# Runs the benchmarks and writes the results to docs/reference/benchmarks.md.
#
#   FIGURES="flow names"   only these, of: flow create names memory outage run bridge publish connections crowd
#                          anywhere copies moves first-answer big-tcp failover stack paths counting loss probes churn
#                          encrypted engine writes workers images send edge balancing propagation faults labs wireguard
#   PEER=0                 without Docker and the other programs for comparison; does not change the page
#   PROGRAM=/PATH/weft     another build than that of `make dist`; does not change the page
set -euo pipefail
cd "$(dirname "$0")/.."

read -ra figures <<<"${FIGURES:-}"
# Returns whether FIGURES selects a benchmark.
wanted() { [ ${#figures[@]} -eq 0 ] || [[ " ${figures[*]} " == *" $1 "* ]]; }

if wanted labs || wanted wireguard || wanted edge || wanted first-answer; then deploy/setup.sh soak; fi
export WEFT_LAB_CACHE=${WEFT_LAB_CACHE:-$PWD/target/lab}
needs=(iperf3:iperf3 dnsperf:dnsperf)
if wanted encrypted || wanted engine || wanted anywhere; then needs+=(ethtool:ethtool ping:iputils-ping); fi
if wanted edge; then needs+=(wrk:wrk); fi
if [ "${PEER:-1}" != 0 ]; then
  needs+=(/usr/sbin/dockerd:docker.io /usr/bin/docker:docker.io iptables:iptables)
  if wanted copies; then needs+=(rsync:rsync); fi
  if wanted edge; then needs+=(haproxy:haproxy); fi
  if wanted writes; then needs+=(etcd:etcd-server); fi
  if wanted faults; then needs+=(wirefilter:vde-wirefilter vde_switch:vde-switch); fi
  if wanted labs; then needs+=(mn:mininet brctl:bridge-utils); fi
  if wanted encrypted || wanted anywhere; then
    needs+=(wg:wireguard-tools nebula:nebula nebula-cert:nebula)
  fi
fi
missing=()
for need in "${needs[@]}"; do
  command -v "${need%%:*}" >/dev/null || missing+=("${need##*:}")
done
if [ ${#missing[@]} -gt 0 ]; then
  mapfile -t missing < <(printf '%s\n' "${missing[@]}" | sort -u)
  echo "installing: ${missing[*]}"
  export DEBIAN_FRONTEND=noninteractive
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "${missing[@]}" </dev/null >/dev/null
fi
if [ "${PEER:-1}" != 0 ] && wanted moves && [ ! -x target/peers/nomad/bin/nomad ]; then
  echo "downloading: Nomad of conda-forge"
  # Without micromamba, the benchmark runs without Nomad and reports that.
  micromamba create -y -q -p "$PWD/target/peers/nomad" -c conda-forge nomad=1.11 || true
fi
if [ "${PEER:-1}" != 0 ] && wanted encrypted && [ ! -x target/peers/bin/boringtun-cli ]; then
  echo "building: boringtun-cli"
  # If this fails, the benchmark runs without boringtun-cli and reports that.
  cargo install --quiet --locked --version 0.7.1 --root target/peers boringtun-cli || true
fi
if [ "${PEER:-1}" != 0 ] && wanted encrypted && [ ! -d target/peers/testing ]; then
  # The version of stable releases is older than its segmentation offloads.
  echo "downloading: wireguard-go of Debian testing"
  deploy/unpack.sh testing target/peers/testing wireguard-go || true
fi
if [ "${PEER:-1}" != 0 ] && wanted edge && [ ! -d target/peers/proxies ]; then
  command -v micromamba >/dev/null || {
    echo "error: micromamba is missing: it installs Caddy and Traefik from conda-forge" >&2
    echo "hint: install it, or set PEER=0" >&2
    exit 1
  }
  micromamba create -q -y -p "$PWD/target/peers/proxies" -c conda-forge 'caddy=2.11' 'traefik=3.7'
fi
if [ "${PEER:-1}" != 0 ] && [ ! -d target/peers/docker ]; then
  # Its runc needs a newer C library, so the engine uses that of this host.
  echo "downloading: Docker of Debian unstable"
  deploy/unpack.sh sid target/peers/docker docker.io docker-cli containerd
fi

# A manager has a connection for each simulated worker.
ulimit -n "$(ulimit -Hn)"
[ -n "${PROGRAM:-}" ] || make --no-print-directory dist ARCH="$(uname -m)"
cargo build --release -p weft --examples
# The benchmark program itself does not need optimisation; the debug profile shares its build with the tests.
cargo bench --profile dev --workspace --bench figures -- "${figures[@]}" </dev/null
