# shellcheck shell=bash
# Checks for the scripts in this directory. Loads $IMAGE and pushes it to the lab's registry.
set -Eeuo pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
# Without this variable, the clients would use the Docker of this machine.
: "${DOCKER_HOST:?}"
cd "$HOME"

# gives CODE PATTERN COMMAND...: checks the exit code, and all output with its lines joined by spaces.
gives() {
  local output code=0
  output=$("${@:3}" 2>&1) || code=$?
  output=${output//$'\n'/ }
  # shellcheck disable=SC2053 # $2 is a pattern
  [[ $code == "$1" && $output == $2 ]] && return
  echo "${*:3}: expected $1 '$2', got $code '$output'" >&2
  return 1
}

prints() { gives 0 "$@"; }

eventually() {
  local deadline=$((SECONDS + 60))
  while ((SECONDS < deadline)); do
    "$@" 2>/dev/null && return
    sleep 0.2
  done
  "$@"
}

reader() { DOCKER_HOST=$READ_HOST docker "$@"; }
fetch() { timeout 5 busybox wget -qO- "http://$1"; }

prints "Loaded image: $IMAGE" docker load -i "$ARCHIVE"
prints '*1: digest: sha256:*' docker push "$IMAGE"
