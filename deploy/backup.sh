#!/bin/sh
# Saves the cluster and all its bound volumes to DIR/TIME, and points DIR/latest there. Run it on a manager, or with
# an ssh context.
#
#   backup.sh [DIR]    by default /var/backups/weft
#   KEEP=7             number of backups to keep; older ones are removed only after a complete one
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
volumes=$(weft volume ls --cluster -q)
for volume in $volumes; do
  weft volume backup --quiet -o "$new/volumes/$volume.tar.zst" "$volume" || failed="$failed $volume"
done
[ -z "$failed" ] || { echo "error: $dir/$new lacks these volumes:$failed" >&2; exit 1; }
mv "$new" "$name"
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
