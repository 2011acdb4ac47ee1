#!/bin/bash
# Shows a cluster of three hosts on this machine. The hosts are the nodes of lab.yml.
#
#   demo.sh up                 start the demo, after removing an earlier one
#   demo.sh show               show the cluster again
#   demo.sh shell [n1|n2|n3]   open a shell on a host
#   demo.sh down               remove everything
# shellcheck disable=SC2016 # scripts in single quotes are expanded by the shell of a host
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
weft=${WEFT:-$here/../../target/debug/weft}
hosts=(n1 n2 n3)
# WEFT_DEMO names another demo. A name in WEFT_LAB is that of the user's own lab, which `up` must not replace.
export NO_COLOR=1 WEFT_LAB=${WEFT_DEMO:-demo}

# Use colours only on a terminal.
bold='' blue='' plain=''
if [ -t 1 ]; then bold=$'\033[1m' blue=$'\033[36m' plain=$'\033[0m'; fi

say() { printf '\n%s== %s%s\n' "$bold" "$*" "$plain"; }
fail() { echo "error: $*" >&2; exit 1; }
quiet() { "$weft" lab exec "$1" -- sh -c "${*:2}"; } # HOST COMMAND...

# Prints a command and runs it on a host.
on() { # HOST COMMAND...
  printf '\n%s%s#%s %s\n' "$blue" "$1" "$plain" "${*:2}"
  quiet "$@"
}

# Repeats a command until it succeeds, for at most $1 seconds.
until_ok() { # SECONDS WHAT COMMAND...
  local until=$((SECONDS + $1)) said
  until said=$("${@:3}" 2>&1); do
    [ $SECONDS -lt $until ] || fail "timeout: $2: $said"
    sleep 0.1
  done
}

# Makes an image of busybox on n1. Its web server answers with the name of the container.
make_image() {
  quiet n1 'set -e; install -D /bin/busybox /run/web/bin/busybox; /run/web/bin/busybox --install /run/web/bin
    mkdir /run/web/www; weft create --name image rootfs:/run/web true
    weft commit -c "EXPOSE 80" -c "CMD hostname | sed \"s/^/answered by /\" >/www/index.html; exec httpd -f -h /www" image demo/web:1
    weft rm image; rm -r /run/web' >/dev/null
}

up() {
  [ -x "$weft" ] || fail "$weft not found: run \`make build\`"
  "$weft" lab down >/dev/null
  trap 'echo "the demo failed; \`make demo-down\` removes what is left" >&2' ERR

  say "Three hosts (network namespaces n1, n2, n3) with a weft daemon each"
  "$weft" lab up --no-context -f "$here/lab.yml"
  make_image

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
  echo "Shell on $1. Try: weft node ls, weft service ps web, weft ps, weft exec ID sh. End it with exit."
  PS1="$1# " "$weft" lab exec "$1" -- bash --norc -i
}

case ${1:-} in
  up) up ;;
  show) show ;;
  shell) shell "${2:-n1}" ;;
  down) "$weft" lab down ;;
  *) echo "usage: $0 up | show | shell [HOST] | down" >&2; exit 2 ;;
esac
