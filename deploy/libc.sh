#!/bin/bash
# Downloads the C library of an older Debian release and prints the options for rustc to link with it. The program then
# runs on that release and later ones, and on Ubuntu releases with the same or a later C library.
set -euo pipefail
cd "$(dirname "$0")/.."
release=${1:?usage: libc.sh RELEASE}
directory=$PWD/target/libc/debian-$release
case $release in
  11) name=bullseye ;;
  12) name=bookworm ;;
  13) name=trixie ;;
  *) echo "error: unknown Debian release $release" >&2; echo "hint: 11, 12 or 13" >&2; exit 1 ;;
esac
[ -d "$directory" ] || deploy/unpack.sh $name "$directory" libc6 libc6-dev libgcc-s1 >&2

libraries=$directory/usr/lib/$(gcc -print-multiarch)
# Without these options, gcc searches this host's directories first.
for option in "--sysroot=$directory" "-B$libraries" "-L$libraries" "-L$directory/lib/$(gcc -print-multiarch)"; do
  echo "-Clink-arg=$option"
done
