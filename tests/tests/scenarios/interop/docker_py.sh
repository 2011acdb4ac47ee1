# shellcheck shell=bash
# Runs the unchanged integration tests of docker-py, which deploy/docker-py.sh has downloaded.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

here=$(dirname "$0")
suite=$(realpath "$here/../../../../target/docker-py")
# shellcheck disable=SC2034 # for the scripts that source this file
SWARM_TESTS=(api_{config,secret,service,swarm}_test.py models_{nodes,services,swarm}_test.py)

# Runs pytest with these arguments. Fails if a test fails that docker_py.txt does not list.
run_suite() {
  local code=0
  for name in alpine:3.10 alpine:latest busybox:latest hello-world:latest; do stand_in $name; done
  docker pull -q alpine:latest
  # Without this file, contexts are stored beside the tests, where the next run finds them.
  mkdir -p ~/.docker && echo '{}' >~/.docker/config.json
  # The deselected tests need hosts outside of the lab.
  (cd "$suite/source/tests/integration" &&
    TMPDIR=$HOME PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$suite/source DOCKER_TEST_API_VERSION=1.44 \
      "$suite/venv/bin/python" -m pytest -p no:cacheprovider -q -rfE --tb=line --timeout 90 \
      -k 'not ConnectionTimeoutTest and not image_that_does_not_exist and not pull_with_sha' "$@") &>pytest.log || code=$?
  cat pytest.log
  # 1 is the code for failed tests.
  ((code <= 1))
  sed -En 's/^(FAILED|ERROR) [^ :]*::([^ ]*).*/\2/p' pytest.log >failed
  gives 1 '' grep -vxFf "$here/docker_py.txt" failed
}
