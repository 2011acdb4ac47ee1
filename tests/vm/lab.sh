# Functions for scripts in VMs: `. /lab/lab.sh`. VM is the number of this VM, VMS the number of all. VM N is called vmN
# and has the address 10.99.0.N on eth0.
# shellcheck shell=dash
set -eu

# Container image with busybox.
# shellcheck disable=SC2034 # for the scripts that source this file
image=rootfs:/srv/busybox

# Prints a command and runs it.
show() { printf '\n# %s\n' "$*"; sh -c "$*"; }

# Repeats a command until it succeeds, for at most $1 seconds, and prints the output of the last run.
wait_for() { # SECONDS COMMAND...
  limit=$(($(cut -d. -f1 /proc/uptime) + $1)); shift
  until "$@" >/run/last 2>&1; do
    if [ "$(cut -d. -f1 /proc/uptime)" -ge $limit ]; then
      echo "timeout: $*" >&2
      cat /run/last >&2
      return 1
    fi
    sleep 0.2
  done
  cat /run/last
}

# Sends a value to all other VMs, not over their network.
tell() { echo "tell $1 ${2:-}" >&3; } # KEY [VALUE]

# Waits for the value that VM $1 sends with the key $2.
ask() { wait_for 120 cat "/run/told/$1.$2"; } # VM KEY

# Waits until every VM has called this with the same key.
meet() { # KEY
  local other
  tell "$1"
  for other in $(seq "$VMS"); do
    [ "$other" = "$VM" ] || ask "$other" "$1" >/dev/null
  done
}

# Starts the daemon and waits until it responds.
daemon() { # [OPTION...]
  weft daemon --log-level info "$@" </dev/null >>/var/log/weft.log 2>&1 &
  daemon_pid=$!
  wait_for 120 weft info >/dev/null
}

# Kills the daemon like a crash; `daemon` starts it again.
crash() { kill -9 "$daemon_pid"; wait "$daemon_pid" || true; }

# Creates a cluster of all VMs, with vm1 as the manager.
# shellcheck disable=SC2120 # the options are optional
cluster() { # [OPTION OF THE DAEMON...]
  daemon "$@"
  if [ "$VM" = 1 ]; then
    weft cluster init --advertise-addr 10.99.0.1
    tell token "$(weft cluster join-token -q worker)"
    wait_for 120 nodes_ready >/dev/null
  else
    weft cluster join --token "$(ask 1 token)" 10.99.0.1:2377
  fi
  meet cluster
}

nodes_ready() { [ "$(weft node ls --format '{{.Status}}' | grep -ci ready)" = "$VMS" ]; }

# Waits for the only container of a service on this VM, and prints its ID.
container() { wait_for 120 only_container "$1"; } # SERVICE

only_container() {
  # shellcheck disable=SC2046 # one argument for each container
  set -- $(weft ps -q --no-trunc --filter "service=$1" --filter status=running)
  [ $# = 1 ] && echo "$1"
}

# Starts Open vSwitch. The VM needs the package openvswitch-switch.
open_vswitch() {
  # The package is only unpacked, so its alternatives have no links.
  PATH=$PATH:/usr/lib/openvswitch-switch
  # In the first 10 seconds after a boot, version 3.1 counts no processors, and its first bridge never gets packets.
  wait_for 20 grep -q '^[0-9][0-9]' /proc/uptime >/dev/null
  mkdir -p /etc/openvswitch /var/run/openvswitch /var/log/openvswitch
  ovsdb-tool create /etc/openvswitch/conf.db /usr/share/openvswitch/vswitch.ovsschema
  ovsdb-server --remote=punix:/var/run/openvswitch/db.sock --pidfile --detach --log-file -vconsole:emer
  ovs-vsctl --no-wait init
  ovs-vswitchd --pidfile --detach --log-file -vconsole:emer
  wait_for 120 ovs-vsctl get Open_vSwitch . datapath_types >/dev/null
}
