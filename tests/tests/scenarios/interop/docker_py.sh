# shellcheck shell=bash
# Runs the unchanged integration tests of docker-py, which deploy/docker-py.sh has downloaded.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

here=$(dirname "$0")
suite=$(realpath "$here/../../../../target/docker-py")
# shellcheck disable=SC2034 # for the scripts that source this file
SWARM_TESTS=(api_{config,secret,service,swarm}_test.py models_{nodes,services,swarm}_test.py)

# Pushes busybox under a name of Docker Hub, which the lab's registry mirrors.
stand_in() {
  local name=${IMAGE%%/*}/library/$1
  mkdir -p image/root/{bin,etc,home,mnt,opt,root,tmp,usr/bin,var/log,var/opt}
  chmod 1777 image/root/tmp
  cp /bin/busybox image/root/bin
  for program in $(busybox --list | grep -vx busybox); do ln -sf busybox "image/root/bin/$program"; done
  printf '%s\n' root:x:0:0:root:/root:/bin/sh postgres:x:70:70::/:/bin/sh nobody:x:65534:65534::/:/bin/false >image/root/etc/passwd
  printf '%s\n' root:x:0:root postgres:x:70: nobody:x:65534: >image/root/etc/group
  # Each image has a layer of its own.
  echo "${1%:*}" >image/root/etc/issue
  tar -C image/root --mtime @1 -cf image/layer.tar .
  cat >image/config.json <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "created": "2020-01-01T00:00:00Z",
 "config": {"Cmd": ["/bin/sh"], "Env": ["PATH=/usr/bin:/bin"]}, "history": [{"created": "2020-01-01T00:00:00Z"}],
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <image/layer.tar | cut -c-64)"]}}
END
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$name\"], \"Layers\": [\"layer.tar\"]}]" >image/manifest.json
  tar -C image -c config.json manifest.json layer.tar | docker load -q
  docker push -q "$name"
  docker rmi "$name"
}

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
