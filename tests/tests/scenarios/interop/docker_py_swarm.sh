#!/bin/bash
# The tests of docker-py that need a swarm.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/docker_py.sh"

run_suite "${SWARM_TESTS[@]}"
