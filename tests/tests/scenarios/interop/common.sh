# shellcheck shell=bash
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/../docker_api/common.sh"

finish() {
  tail -n 20 ./*.out || true
  # Podman and Nomad leave empty cgroups outside of the lab.
  [ -z "${CGROUP:-}" ] || find /sys/fs/cgroup/{,*/}"$CGROUP" -depth -type d -delete || true
} 2>/dev/null
trap finish EXIT

weft() { "$WEFT" "$@"; }
n1() { "$@"; }
n2() { WEFT_HOST=$LAST_WEFT_HOST nsenter --target "$LAST_PID" --net --mount --wd="$HOME" "$@"; }

# Hides the sockets and files of this machine's own programs.
for node in n1 n2; do
  for directory in /run /opt /var/lib /var/log /var/cache /etc/docker; do
    [ ! -d $directory ] || $node mount -t tmpfs none $directory
  done
done

cluster() {
  weft cluster init --advertise-addr 10.99.0.1
  n2 "$WEFT" cluster join --token "$(weft cluster join-token -q worker)" 10.99.0.1:2377
}

# Creates a cluster with the network `shop`, and the service `web` on the second node.
shop() {
  cluster
  weft network create -d overlay --attachable --subnet 10.20.0.0/24 shop
  weft service create -q --name web --init --network shop --constraint node.hostname==n2 "$IMAGE" httpd -f -h /data
}
