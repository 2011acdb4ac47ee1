#!/bin/sh
# The beginning of the script that copies the user's files.

# Copies the directory $1 to $2. Directories that exist, such as /etc, keep their owner and mode.
merge() (
  if [ ! -d "$2" ]; then
    mkdir -p "$2"
    exec cp -a "$1/." "$2"
  fi
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    if [ -d "$entry" ] && [ ! -L "$entry" ]; then
      merge "$entry" "$2/${entry##*/}"
    elif [ -e "$entry" ] || [ -L "$entry" ]; then
      cp -a "$entry" "$2/"
    fi
  done
)

