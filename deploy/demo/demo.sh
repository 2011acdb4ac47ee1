#!/bin/bash
# Runs a cluster of three hosts on this machine. The hosts are network namespaces, connected by a bridge, each with its
# own weft daemon.
#
#   demo.sh up                 start the demo, after removing an earlier one
#   demo.sh show               show the cluster again
#   demo.sh shell [n1|n2|n3]   open a shell on a host
#   demo.sh down               remove everything
# shellcheck disable=SC2016 # scripts in single quotes are expanded by the shell of a host
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
weft=${WEFT:-$root/target/debug/weft}
# In /run, because the path of a unix socket is limited to 108 bytes. The checksum separates the demos of two checkouts;
# WEFT_DEMO replaces it.
tag=weft-demo-${WEFT_DEMO:-$(printf %s "$root" | cksum | cut -d" " -f1)}
dir=/run/$tag
hosts=(n1 n2 n3)
registry=10.99.0.254:5000
export NO_COLOR=1

# Use colours only on a terminal.
bold='' blue='' plain=''
if [ -t 1 ]; then bold=$'\033[1m' blue=$'\033[36m' plain=$'\033[0m'; fi

say() { printf '\n%s== %s%s\n' "$bold" "$*" "$plain"; }
fail() { echo "error: $*" >&2; exit 1; }

# Runs a command in the network and mount namespace of a host, and in its cgroup, where `down` finds the processes.
# `ip netns exec` is not suitable: it mounts a new /sys, which hides the cgroups.
enter() { # HOST COMMAND...
  local host=$1 pid; shift
  pid=$(cat "$dir/$host.pid")
  sh -c 'for cgroup in $1; do echo $$ >"$cgroup/cgroup.procs" || :; done 2>/dev/null; shift; exec "$@"' \
    sh "$(sed "s,\$,/$host," "$dir/cgroups" | tr '\n' ' ')" nsenter -t "$pid" -n -m -- "$@"
}

# Prints a command and runs it on a host.
on() { # HOST COMMAND...
  local host=$1; shift
  printf '\n%s%s#%s %s\n' "$blue" "$host" "$plain" "$*"
  WEFT_HOST=unix://$dir/$host/r/weft.sock PATH=$dir/bin:$PATH enter "$host" sh -c "$*"
}

quiet() { # HOST COMMAND...
  local host=$1; shift
  WEFT_HOST=unix://$dir/$host/r/weft.sock PATH=$dir/bin:$PATH enter "$host" sh -c "$*"
}

# Repeats a command until it succeeds, for at most $1 seconds.
until_ok() { # SECONDS WHAT COMMAND...
  local until=$((SECONDS + $1)) what=$2; shift 2
  until "$@" >/dev/null 2>"$dir/last-error"; do
    if [ $SECONDS -ge $until ]; then
      cat "$dir/last-error" >&2
      for host in "${hosts[@]}"; do echo "--- $host"; tail -n 15 "$dir/$host/log"; done >&2
      fail "timeout: $what; see the logs in $dir/*/log"
    fi
    sleep 0.1
  done
}

# Starts a process that keeps a network and a mount namespace open.
holder() { # NAME
  unshare --net --mount --propagation private setsid bash -c \
    'ip link set lo up; echo $$ >"$1"; exec -a "$2" sleep infinity' bash "$dir/$1.pid.new" "$tag-$1" \
    </dev/null >/dev/null 2>&1 &
  until [ -s "$dir/$1.pid.new" ]; do sleep 0.02; done
  mv "$dir/$1.pid.new" "$dir/$1.pid"
}

# Creates a cgroup per host below that of this shell, in every hierarchy.
make_cgroups() {
  : >"$dir/cgroups"
  local controllers path point
  while IFS=: read -r _ controllers path; do
    case $controllers in
      '') point=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts) ;;
      *) point=$(awk -v want="${controllers#name=}" \
           '$3 == "cgroup" && $2 ~ "/" want "$" { print $2; exit }' /proc/mounts) ;;
    esac
    [ -n "$point" ] || continue
    mkdir "$point${path%/}/$tag" 2>/dev/null || continue
    if [ "$controllers" = cpuset ]; then
      # No process can enter a cpuset without CPUs and memory. The last file passes them on to the hosts.
      cat "$point$path/cpuset.cpus" >"$point${path%/}/$tag/cpuset.cpus"
      cat "$point$path/cpuset.mems" >"$point${path%/}/$tag/cpuset.mems"
      echo 1 >"$point${path%/}/$tag/cgroup.clone_children"
    fi
    local host
    for host in switch "${hosts[@]}"; do mkdir "$point${path%/}/$tag/$host"; done
    echo "$point${path%/}/$tag" >>"$dir/cgroups"
  done </proc/self/cgroup
}

make_hosts() {
  holder switch
  local switch n=0 host
  switch=$(cat "$dir/switch.pid")
  nsenter -t "$switch" -n sh -ec '
    ip link add br0 type bridge; ip link set br0 up; ip addr add 10.99.0.254/24 dev br0'
  for host in "${hosts[@]}"; do
    n=$((n + 1))
    mkdir -p "$dir/$host"
    holder "$host"
    nsenter -t "$switch" -n sh -ec "
      ip link add v$n type veth peer name eth0 netns $(cat "$dir/$host.pid")
      ip link set v$n master br0 up"
    nsenter -t "$(cat "$dir/$host.pid")" -n sh -ec "
      ip addr add 10.99.0.$n/24 dev eth0; ip link set eth0 up
      ip route add default via 10.99.0.254"
  done
}

start_daemons() {
  local host
  for host in "${hosts[@]}"; do
    enter "$host" setsid "$weft" daemon --state-dir "$dir/$host/s" --run-dir "$dir/$host/r" \
      --node-name "$host" --listen-addr 0.0.0.0:2377 --log-level info --registry-mirror "http://$registry" \
      --insecure-registry "$registry" \
      </dev/null >"$dir/$host/log" 2>&1 &
  done
  for host in "${hosts[@]}"; do
    until_ok 30 "waiting for the daemon of $host" quiet "$host" weft info
  done
}

# Creates the archive of an image with busybox, as `docker save` would write it.
make_image() {
  mkdir -p "$dir"/rootfs/{bin,etc,tmp,proc,sys,dev,root,www}
  cp /bin/busybox "$dir/rootfs/bin/busybox"
  local name
  for name in $(/bin/busybox --list); do
    [ "$name" = busybox ] || ln -s busybox "$dir/rootfs/bin/$name"
  done
  echo root:x:0:0:root:/root:/bin/sh >"$dir/rootfs/etc/passwd"
  # The web service returns the name of the container that answered.
  cat >"$dir/rootfs/bin/web" <<'WEB'
#!/bin/sh
echo "answered by $(hostname)" >/www/index.html
exec httpd -f -p 80 -h /www
WEB
  chmod 0755 "$dir/rootfs/bin/web"
  tar -C "$dir/rootfs" -cf "$dir/layer.tar" .
  cat >"$dir/config.json" <<END
{"os": "linux", "architecture": "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')", "created": "$(date -u +%FT%TZ)",
 "config": {"Cmd": ["web"], "ExposedPorts": {"80/tcp": {}}},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum "$dir/layer.tar" | cut -d" " -f1)"]}}
END
  cat >"$dir/manifest.json" <<END
[{"Config": "config.json", "RepoTags": ["$registry/demo/web:1"], "Layers": ["layer.tar"]}]
END
  tar -C "$dir" -cf "$dir/image.tar" manifest.json config.json layer.tar
}

# Serves the image on the switch. The daemons use this registry in place of Docker Hub, which they cannot reach.
start_registry() {
  cat >"$dir/registry.yml" <<END
{version: 0.1, storage: {filesystem: {rootdirectory: "$dir/registry"}}, http: {addr: "$registry"}}
END
  enter switch setsid docker-registry serve "$dir/registry.yml" </dev/null >"$dir/registry.log" 2>&1 &
  quiet n1 weft load -i "$dir/image.tar" >/dev/null
  until_ok 30 "pushing the image" quiet n1 weft push "$registry/demo/web:1"
  quiet n1 weft rmi "$registry/demo/web:1" >/dev/null
}

up() {
  [ "$(id -u)" = 0 ] || fail "the demo creates network namespaces and needs root"
  [ -x "$weft" ] || fail "$weft not found: run \`make build\`"
  down quietly
  install -d -m 0700 "$dir/bin"
  ln -s "$weft" "$dir/bin/weft"
  trap 'echo "the demo failed; \`make demo-down\` removes what is left" >&2' ERR
  make_cgroups
  make_image

  say "Three hosts (network namespaces n1, n2, n3) with a weft daemon each"
  make_hosts
  start_daemons
  start_registry

  say "A container from an image"
  on n1 weft run -d --name site -p 8080:80 demo/web:1
  until_ok 30 "waiting for the container" quiet n2 busybox wget -Y off -qO- http://10.99.0.1:8080
  on n2 busybox wget -Y off -qO- http://10.99.0.1:8080

  say "A cluster"
  on n1 weft cluster init --advertise-addr 10.99.0.1
  local token host
  token=$(quiet n1 weft cluster join-token -q worker)
  for host in n2 n3; do on "$host" weft cluster join --token "$token" 10.99.0.1:2377; done
  until_ok 30 "waiting for all nodes to be ready" quiet n1 '[ "$(weft node ls --format {{.Status}} | grep -ci ready)" = 3 ]'
  on n1 weft node ls

  say "An overlay network, and services on it; n2 and n3 get the image from their neighbours"
  on n1 weft network create -d overlay --subnet 10.20.0.0/24 shop
  on n1 weft service create --name web --replicas 3 --network shop demo/web:1
  on n1 weft service create --name client --mode global --network shop demo/web:1 sleep 1000000
  show
  cat <<END

${bold}The demo is running.$plain
  make demo-shell    open a shell on n1 (HOST=n2: on n2)
  make demo-down     remove the demo
END
}

show() {
  say "Networks, services and tasks"
  on n1 weft network ls
  on n1 weft service ls
  on n1 weft service ps web

  say "A container on each host looks up and pings the service"
  local host id
  for host in "${hosts[@]}"; do
    until_ok 30 "waiting for the client on $host" quiet "$host" '[ -n "$(weft ps -q --filter service=client)" ]'
    id=$(quiet "$host" weft ps -q --filter service=client | head -n 1)
    until_ok 30 "waiting for the name on $host" quiet "$host" "weft exec $id ping -c1 -W1 web"
    on "$host" "weft exec $id nslookup -type=a tasks.web"
    on "$host" "weft exec $id ping -c 2 web"
  done

  say "The service has one address; its tasks answer in turn"
  id=$(quiet n2 weft ps -q --filter service=client | head -n 1)
  on n2 "weft exec $id sh -c 'for i in 1 2 3 4 5 6; do wget -qO- http://web; done'"
}

shell() {
  local host=${1:-n1}
  [ -e "$dir/$host.pid" ] || fail "no running demo with a host $host: run \`make demo\`"
  echo "Shell on $host. Try: weft node ls, weft service ps web, weft ps, weft exec ID sh. End it with exit."
  WEFT_HOST=unix://$dir/$host/r/weft.sock PATH=$dir/bin:$PATH PS1="$host# " \
    enter "$host" bash --norc -i
}

# Lists all processes of the demo: those in its cgroups, or with its name on the command line.
# The brackets exclude the search itself.
processes() {
  {
    if [ -s "$dir/cgroups" ]; then
      while read -r cgroup; do find "$cgroup" -name cgroup.procs -exec cat {} + 2>/dev/null; done <"$dir/cgroups"
    fi
    grep -lsa "[w]${tag#w}" /proc/[0-9]*/cmdline | cut -d/ -f3
  } | sort -un | grep -vxF -e "$$" -e "$BASHPID" || true
}

down() {
  [ -e "$dir" ] || { [ "${1:-}" = quietly ] || echo "no demo is running"; return 0; }
  local pids cgroup
  for _ in $(seq 200); do
    pids=$(processes)
    [ -n "$pids" ] || break
    # shellcheck disable=SC2086 # one argument for each process
    kill -9 $pids 2>/dev/null || true
    sleep 0.05
  done
  [ -z "$(processes)" ] || fail "cannot stop processes: $(processes | tr '\n' ' ')"
  while read -r cgroup; do
    for _ in $(seq 100); do
      find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null || true
      [ -e "$cgroup" ] || break
      sleep 0.05
    done
  done <"$dir/cgroups"
  rm -rf "$dir"
  [ "${1:-}" = quietly ] || echo "the demo was removed"
}

case ${1:-} in
  up) up ;;
  show) show ;;
  shell) shell "${2:-n1}" ;;
  down) down ;;
  *) echo "usage: $0 up | show | shell [HOST] | down" >&2; exit 2 ;;
esac
