#!/bin/bash
# Runs the tests that are too long for `make test`. Each of them is in exactly one part.
#
#   soak.sh [PART]...    by default all; PROFILE=dev uses the build of `make test`
#   soak.sh list         print the names of the parts
set -euo pipefail
cd "$(dirname "$0")/.."

# A part has the tests that its filter selects, and no earlier one.
parts=(
  'guards test(/^guards::.*holds_or_the_user_is_told/)'
  'upgrades test(/^(upgrade|promise|cluster_upgrade|guards)::/)'
  'seeds binary(simulation)'
  'search binary(search)'
  'operator binary(storm) & test(/^operator::/)'
  'moves binary(storm) & test(/^moves::/)'
  'storm binary(storm)'
  'databases binary(databases)'
  'swarm binary(swarm)'
  'containers binary(run_soak)'
  'traffic binary(packet) | test(/all_traffic_stays_encrypted|updates_renewals_and_restarts/)'
  'distribution binary(vm) & test(on_a_distribution)'
  'servers binary(vm) & test(/^(servers|nodes)::/)'
  'packages binary(vm) & test(package_)'
  'arm64 binary(vm) & test(arm64)'
  'wireguard binary(vm) & test(/wireguard|^relays::/)'
  'kernels binary(vm)'
  'incidents binary(scenarios) & test(/^incidents::/)'
  'scenarios binary(scenarios)'
  'rest all()'
)
declare -A filters
earlier='none()'
for part in "${parts[@]}"; do
  filters[${part%% *}]="(${part#* }) - ($earlier)"
  earlier+=" | (${part#* })"
done

[ $# -gt 0 ] || set -- "${parts[@]%% *}"
[ "$1" != list ] || exec printf '%s\n' "${parts[@]%% *}"
for name; do
  [ -n "${filters[$name]:-}" ] || { printf 'error: unknown part %s\nhint: %s\n' "$name" "${parts[*]%% *}" >&2 && exit 2; }
done
# The optimized build has the allocator of releases.
build=(--cargo-profile "${PROFILE:-soak}")
[ "${PROFILE:-}" = dev ] || build+=(--features weft/jemalloc)
code=0
for name; do
  echo "part: $name"
  case $name in
    # Some of these tests are in `make test` too, and do more rounds here.
    seeds | containers | traffic) ignored=all ;;
    *) ignored=only ;;
  esac
  # The last part takes the tests that no other filter selects, and there may be none.
  if [ "$name" = rest ]; then empty=pass; else empty=fail; fi
  [ "$name" != packages ] || deploy/setup.sh deb
  [ "$name" != upgrades ] || deploy/release.sh
  WEFT_SOAK=1 cargo nextest run --workspace --profile soak "${build[@]}" --run-ignored $ignored \
    --no-tests $empty -E "${filters[$name]}" </dev/null || code=1
done
exit $code
