#!/bin/bash
# Builds a directory from the text of a Dockerfile unless the cache has it, and prints its path. It needs no registry,
# and knows only `FROM debian:SUITE` and `RUN`.
#
#   image.sh CACHE TEXT
set -euo pipefail

cache=$1
text=${2%$'\n'}
image=$cache/database-$(sha256sum <<<"$text" | cut -c-12)

# The mounts and processes of an installation end with these namespaces.
apart() { DEBIAN_FRONTEND=noninteractive unshare --mount-proc --pid --fork --kill-child "$@" </dev/null >&2; }

from() {
  local base=$cache/database-$1
  if [ ! -d "$base" ]; then
    rm -rf "$base.new"
    apart mmdebstrap --mode=root --format=directory --variant=minbase "$1" "$base.new"
    # Debian's image has this policy too, with which no package starts a service.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$base.new/usr/sbin/policy-rc.d"
    mv "$base.new" "$base"
  fi
  rm -rf "$image.new"
  cp -a "$base" "$image.new"
}

mkdir -p "$cache"
exec 9>"$cache/database.lock"
flock 9
if [ ! -d "$image" ]; then
  while read -r line; do
    case $line in
      'FROM debian:'*) from "${line#*:}" ;;
      'RUN '*) apart --root "$image.new" sh -c "${line#RUN }" ;;
      *) echo "error: unknown instruction: $line" >&2 && exit 1 ;;
    esac
  done <<<"${text//\\$'\n'/}"
  mv "$image.new" "$image"
fi
echo "$image"
