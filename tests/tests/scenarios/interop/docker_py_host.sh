#!/bin/bash
# The tests of docker-py for one host, without those for builds, plugins and credential helpers.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/docker_py.sh"

run_suite "${SWARM_TESTS[@]/#/--ignore=}" --ignore={api_build_test.py,api_plugin_test.py,credentials}
