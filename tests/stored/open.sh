#!/bin/bash
# Starts two hosts with the state directories that a release has left. For each file in DIRECTORY/shown, writes what the
# same command shows with WEFT to OUTPUT/shown. If the release has a backup, a third host restores it for OUTPUT/restored.
# In a network, mount and process namespace of its own: open.sh DIRECTORY WEFT OUTPUT
set -euo pipefail
stored=$1 weft=$2 output=$3
PATH=$(dirname "$weft"):$PATH

# The root directory of the containers of 0.1.0.
image() {
  local root=/srv/weft-stored-image name
  mkdir -p $root/{bin,etc,tmp,proc,sys,dev,www}
  cp "$(command -v busybox)" $root/bin/busybox
  for name in sh sleep httpd ping wget nslookup cat ls id hostname true false ip; do
    ln -sf busybox $root/bin/$name
  done
  printf 'root:x:0:0:root:/root:/bin/sh\nwww:x:1000:1000::/tmp:/bin/sh\n' >$root/etc/passwd
  printf 'root:x:0:\nwww:x:1000:\n' >$root/etc/group
  echo stored >$root/www/index.html
}

holders=()
on() { nsenter -t "${holders[$1]}" -n -m -u "${@:2}"; }

eventually() {
  local end=$((SECONDS + 90))
  until "$@" >"$output/last" 2>&1; do
    [ $SECONDS -lt $end ] || { echo "timeout: $*" && cat "$output/last" && exit 1; }
    sleep 0.2
  done
}

boot() {
  local n=$1 layer
  unshare -n -m -u --propagation private sh -ec "hostname h$n
    for place in /run /var/lib; do mount -t tmpfs none \$place; done
    mkdir -p /run/weft /var/lib/weft
    touch /run/booted-$n
    exec sleep 600" &
  holders[n]=$!
  eventually test -e "/proc/$!/root/run/booted-$n"
  [ ! -e "$stored/h$n.tar.gz" ] || on "$n" tar -xzpf "$stored/h$n.tar.gz" --numeric-owner -C /var/lib/weft
  # The archives leave out the only program of their images.
  for layer in $(on "$n" find /var/lib/weft -path '*/images/*/bin/sh' -printf '%h\n'); do
    on "$n" cp "$(command -v busybox)" "$layer"
  done
  # Kept logs and flows expire, so their dates move to the present.
  on "$n" find /var/lib/weft \( -name flows.json -o -path '*/logs/*/task.json' \) \
    -exec sed -Ei "s/(\"(ends|last)\":\{\"secs_since_epoch\":)[0-9]+/\1$(date +%s)/g" {} +
  ip link add "port$n" master switch up type veth peer name eth0 netns "${holders[n]}"
  on "$n" sh -ec "ip link set lo up; ip address add 10.99.0.$n/24 dev eth0; ip link set eth0 up
    ip route add default via 10.99.0.254"
  on "$n" weft daemon >&2 &
  eventually on "$n" weft info
}

# Prints the output for a file of `shown`: show HOST FILE
show() {
  local kind=${2%s.json}
  case $2 in
    cluster.json) on "$1" weft cluster inspect ;;
    bindings.txt) on "$1" weft volume ls --cluster --format '{{.Name}} {{.Node}}' ;;
    contexts.json) XDG_CONFIG_HOME=$output/config sh -c 'weft context ls -q | grep -vx default | xargs weft context inspect' ;;
    audit.txt)
      on "$1" weft audit --format '{{.Time}}|{{.User}}|{{.Action}}|{{.Object}}|{{.Stack}}|{{.Refused}}|{{.Detail}}' |
        grep -Fxf "$stored/shown/audit.txt"
      ;;
    flows.txt) on "$1" weft flows --format '{{.From}} {{.To}} {{.Port}} {{.Attempts}} {{.Verdict}}' till ;;
    history.txt) on "$1" weft stack history --format '{{.Release}} {{.User}} {{.State}} {{.Changed}} {{.Images}}' till ;;
    kept-logs.txt) on "$1" weft service logs --raw talker | sort -u ;;
    containers.json) on "$1" sh -c 'weft ps -aq | xargs weft inspect' ;;
    *s.json) on "$1" sh -c "weft $kind ls -q | sort -u | xargs weft $kind inspect" ;;
    *-ls.txt) on "$1" weft "${2%-ls.txt}" ls ;;
    policies.txt) on "$1" weft policy ls ;;
    ps.txt) on "$1" weft ps -a ;;
    logs.txt) on "$1" weft logs ended ;;
    marks.txt)
      cut -d' ' -f1 "$stored/shown/marks.txt" | while read -r task; do
        echo "$task $(on "$1" weft exec "$task" cat /d/mark </dev/null)"
      done
      ;;
    names.txt) on "$1" weft exec db nslookup front ;;
    data.txt)
      on "$1" weft exec db cat /notes/a /data/a
      on "$1" weft exec store.1 cat /rows/a
      on "$1" weft run --rm snapshot:1 cat /tmp/a
      ;;
    *) echo "error: no command for $2" >&2 && return 1 ;;
  esac
}

# Managers show the tasks of before the reboot until the nodes have reported, so the nodes' own lists count as well.
all_tasks_run() {
  local wanted running
  wanted=$(grep -oE ' [0-9]+/' "$stored/shown/service-ls.txt" | tr -d / | awk '{ sum += $1 } END { print sum }')
  running=$({ on 1 weft ps --format '{{.Names}}' && on 2 weft ps --format '{{.Names}}'; } | grep -cF .)
  echo "$running of $wanted tasks run"
  [ "$running" = "$wanted" ] && on 1 weft service ls | diff -b "$stored/shown/service-ls.txt" -
}

ip link set lo up
ip link add switch up type bridge
mount -t tmpfs none /srv
image
mkdir "$output/shown" "$output/restored"
[ ! -e "$stored/contexts.json" ] || install -D -t "$output/config/weft" "$stored/contexts.json"
boot 1
boot 2
eventually all_tasks_run
for name in db front; do eventually on 1 weft exec $name true; done
[ ! -e "$stored/shown/devices.json" ] || eventually on 1 sh -c 'weft device inspect laptop | grep \"ready\"'
for file in "$stored"/shown/*; do
  show 1 "${file##*/}" | sed 's|/var/lib/weft|STATE|' >"$output/shown/${file##*/}"
done

# Only a host of the first two releases keeps its routes to overlay networks.
[[ $stored = */0.[12].0 ]] && routes=yes || routes=no
overlay=$(on 1 sh -c 'weft network ls -qf driver=overlay | xargs weft network inspect' | grep -om1 '"10\.[0-9.]*/[0-9]*' | tr -d '"')
has_routes() { if on 1 ip route | grep -qF "$overlay"; then [ "$routes" = yes ]; else [ "$routes" = no ]; fi; }
eventually has_routes
on 1 grep -q "$(weft --version | cut -d' ' -f2)" /var/lib/weft/format.json
# The keys expire in February 2028.
if [ -e "$stored/ci.key" ] && [ "$(date +%Y)" -lt 2028 ]; then
  WEFT_KEY=$(cat "$stored/ci.key") on 2 weft stack ps till >&2
  if WEFT_KEY=$(cat "$stored/gone.key") on 2 weft stack ls; then echo "error: a removed key works" && exit 1; fi
fi
if [ -e "$stored/ledger.tar.zst" ]; then
  on 1 weft volume restore copy "$stored/ledger.tar.zst" >&2
  on 1 weft run --rm -v copy:/copy app:1 ls /copy | grep . >&2
fi

# A project keeps its tasks in a deployment, and its volumes and their nodes through `down`.
if [ -d "$stored/blog" ]; then
  blog() { on 1 weft compose -f "$stored/blog/compose.yaml" "$@" </dev/null; }
  tasks=$(blog ps -q)
  blog exec web touch /mark /data/mark /up/mark /var/lib/rows/mark
  blog up >&2
  [ "$(blog ps -q)" = "$tasks" ] || { echo "error: the same files have replaced tasks" && exit 1; }
  { blog stop && blog start && blog exec web ls /mark && blog down && blog up; } >&2 || exit
  blog exec web ls /data/mark /up/mark /var/lib/rows/mark >&2
  diff <(show 1 bindings.txt | grep ^blog) <(grep ^blog "$stored/shown/bindings.txt")
fi

# Autolock encrypts what the release has stored in the clear.
on 1 weft cluster update --autolock >&2
if on 1 grep -rl 'PRIVATE KEY' /var/lib/weft; then echo "error: these keys are not encrypted" && exit 1; fi

if [ -e "$stored/cluster.backup" ]; then
  for n in 1 2; do ip link set port$n down; done
  boot 3
  on 3 weft cluster restore --advertise-addr 10.99.0.3 "$stored/cluster.backup" >&2
  # The state is migrated without the nodes that are gone, and takes changes.
  on 3 weft network create -d overlay restored >&2
  for file in services.json secrets.json configs.json policies.txt stack-ls.txt; do
    show 3 $file >"$output/restored/$file"
  done
fi
