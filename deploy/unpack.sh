#!/bin/bash
# Downloads packages of another Debian release and unpacks them into a new directory, without installing them.
set -euo pipefail
[ $# -ge 3 ] || { echo "usage: unpack.sh SUITE DIRECTORY PACKAGE..." >&2; exit 1; }
suite=$1 directory=$(realpath -m "$2")
shift 2

new=$directory.new
rm -rf "$new"
trap 'rm -rf "$new"' EXIT
# Use separate package lists, so that those of this host do not change.
mkdir -p "$new/apt/lists/partial" "$new/apt/archives/partial"
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} $suite main" >"$new/apt/sources.list"
own=(
  -qq -o "Dir::State=$new/apt" -o "Dir::Cache=$new/apt" -o "Dir::Etc::SourceList=$new/apt/sources.list"
  -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root
)
apt-get "${own[@]}" update
(cd "$new/apt" && apt-get "${own[@]}" download "$@")
for package in "$new"/apt/*.deb; do dpkg-deb -x "$package" "$new"; done
rm -r "$new/apt"
# Absolute links would lead to this host's files.
find "$new" -type l -lname '/*' | while read -r link; do ln -sfr "$new$(readlink "$link")" "$link"; done
mv "$new" "$directory"
