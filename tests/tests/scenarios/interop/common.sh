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

# Pushes busybox under a name of Docker Hub, which the lab's registry mirrors: stand_in NAME [WORDS_IN_JSON]
stand_in() {
  local name=${IMAGE%%/*}/library/$1 command=${2:-'"/bin/sh"'}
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
 "config": {"Cmd": [$command], "Env": ["PATH=/usr/bin:/bin"]}, "history": [{"created": "2020-01-01T00:00:00Z"}],
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <image/layer.tar | cut -c-64)"]}}
END
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$name\"], \"Layers\": [\"layer.tar\"]}]" >image/manifest.json
  tar -C image -c config.json manifest.json layer.tar | docker load -q
  docker push -q "$name"
  docker rmi "$name"
}
