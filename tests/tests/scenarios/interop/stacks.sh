#!/bin/bash
# Deploys each file of the directory $STACKS, with the docker command and with weft.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

cluster
/usr/bin/python3 "$(dirname "$0")/stacks.py" "${STACKS:?name a directory of stack files}"/*.yml
