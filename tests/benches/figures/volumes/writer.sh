#!/bin/sh
# Stands for a database: keeps changing 1 % of one file, and logs when it starts and stops.
#   writer.sh DIRECTORY MEGABYTES LOG
note() { echo "$1 $(cut -d ' ' -f 1 /proc/uptime)" >>"$log"; }
log=$3
if [ -e "$1/table" ]; then
  note up
else
  dd if=/dev/urandom of="$1/table" bs=1000000 count="$2" conv=fsync 2>/dev/null
  note new
fi
trap 'note down; exit' TERM INT
while :; do
  dd if=/dev/urandom of="$1/table" bs=10000 count="$2" conv=notrunc 2>/dev/null
  sleep 0.2 &
  wait
done
