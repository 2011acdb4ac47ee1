#!/bin/sh
# Saves the cluster and the named volumes of its nodes to DIR/TIME, and points DIR/latest there. Run it on a manager,
# or with an ssh context.
#
#   backup.sh [DIR]    by default /var/backups/weft
#   KEEP=7             number of backups to keep; older ones are removed only after a complete one
#   BOUND_ONLY=1       leave out the volumes that weft volume ls --cluster does not list
set -eu
umask 077
# The PATH of cron lacks it.
PATH=$PATH:/usr/local/bin
dir=${1:-/var/backups/weft} keep=${KEEP:-7} name=$(date -u +%Y-%m-%dT%H%M%SZ)
case $keep in 0* | *[!0-9]*) echo "error: KEEP must be a number of at least 1" >&2; exit 2 ;; esac
mkdir -p "$dir"
cd "$dir"
new=$name.incomplete failed=
mkdir "$new" "$new/volumes"

weft cluster backup "$new/cluster" >/dev/null
row='{{.Driver}}|{{.Node}}|{{.Name}}'
bound=$(weft volume ls --cluster --format "$row") all=
[ -n "${BOUND_ONLY:-}" ] || all=$(weft volume ls --all-nodes --format "$row")
for entry in $(printf '%s\n' "$bound" "$all" | sort -u); do
  driver=${entry%%|*} node=${entry#*|} volume=${entry##*|}
  node=${node%|*}
  if [ "$driver" != local ]; then
    echo "warning: volume $volume of the driver $driver is not saved" >&2
  elif [ "$(printf '%s\n' "$bound" | awk -F'|' -v name="$volume" '$3 == name')" = "$entry" ]; then
    weft volume backup --quiet -o "$new/volumes/$volume.tar.zst" "$volume" || failed="$failed $volume"
  elif printf '%s\n' "$volume" | grep -qxE '[0-9a-f]{64}'; then
    # A volume without a name ends with its container.
    continue
  elif [ -n "$(weft --node "$node" volume inspect -f '{{index .Options "device"}}' "$volume")" ]; then
    echo "warning: volume $volume on $node mounts a device or a share, and is not saved" >&2
  else
    mkdir -p "$new/nodes/$node"
    weft --node "$node" volume backup --quiet -o "$new/nodes/$node/$volume.tar.zst" "$volume" ||
      failed="$failed $node:$volume"
  fi
done
[ -z "$failed" ] || { echo "error: $dir/$new lacks these volumes:$failed" >&2; exit 1; }
mv "$new" "$name"
# A copy with scp has turned the link into a directory, which may be the only copy of its backup.
if [ -e latest ] && [ ! -L latest ]; then
  mv latest "latest.before-$name"
  echo "warning: $dir/latest was no link, and is now $dir/latest.before-$name" >&2
fi
ln -sfn "$name" latest
sync

printf '%s\n' ????-??-??T??????Z* | sort -r | while read -r old; do
  [ -f "$old/cluster" ] || continue
  if [ "$keep" -gt 0 ]; then
    [ "${old%Z}" = "$old" ] || keep=$((keep - 1))
  elif [ "$old" != "$name" ]; then
    rm -r "$old"
  fi
done
