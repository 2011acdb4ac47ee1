# Functions for scripts with encrypted networks, in addition to lab.sh: `. /lab/wireguard.sh`.
# shellcheck shell=dash

# Starts a task on each of two machines, on an encrypted network, and waits until they reach each other. $own is the
# container on this machine, task$other the name of the other task.
encrypted_pair() {
  other=$((3 - VM))
  if [ "$VM" = 1 ]; then
    weft network create -d overlay --subnet 10.20.0.0/24 -o encrypted shop >/dev/null
    for n in 1 2; do
      # shellcheck disable=SC2154 # lab.sh sets $image
      weft service create -d --name "task$n" --constraint "node.hostname==vm$n" --network shop \
        "$image" sleep 1000000 >/dev/null
    done
  fi
  own=$(container "task$VM")
  wait_for 120 weft exec "$own" ping -c 1 -W 1 "task$other" >/dev/null
}

# Prints a field of a node's tunnel. Only vm1 can do this, because it is the manager.
tunnel() { weft node inspect --format "{{.Tunnel.$2}}" "$1"; } # VM FIELD

# Checks the WireGuard implementations of vm1 and vm2.
check_engines() { # ENGINE ENGINE
  if [ "$VM" = 1 ]; then
    [ "$(tunnel vm1 Engine) $(tunnel vm2 Engine)" = "$1 $2" ]
    show weft node inspect --pretty vm2
  fi
}

# Counts the WireGuard packets and the unencrypted ones that leave on eth0. ARP, ICMPv6 and the managers' port are
# expected to be unencrypted and do not count.
count_packets() {
  nft -f - <<-RULES
	table netdev witness {
	  counter wireguard { }
	  counter other { }
	  chain out {
	    type filter hook egress device eth0 priority 0; policy accept;
	    ether type arp accept
	    meta l4proto 58 accept comment "ICMPv6"
	    tcp dport 2377 accept
	    tcp sport 2377 accept
	    udp dport 51820-51851 counter name wireguard accept
	    counter name other
	  }
	}
	RULES
}

packets() { nft list counter netdev witness "$1" | sed -n 's/.*packets \([0-9]*\).*/\1/p'; } # COUNTER

all_encrypted() {
  [ "$(packets wireguard)" -gt 0 ]
  if [ "$(packets other)" != 0 ]; then nft list table netdev witness >&2; return 1; fi
}

sum() { weft exec "$own" md5sum "$1" | cut -d ' ' -f 1; } # FILE

# Transfers a file of 4 MiB from each machine to the other.
transfer_files() {
  weft exec "$own" sh -c 'dd if=/dev/urandom of=/www/file bs=64k count=64 2>/dev/null; httpd -p 80 -h /www'
  tell file "$(sum /www/file)"
  theirs=$(ask "$other" file)
  weft exec "$own" timeout 120 wget -qO /tmp/file "http://task$other/file"
  [ "$(sum /tmp/file)" = "$theirs" ]
  meet fetched
}

# Starts a transfer from each machine to the other that takes 20 seconds: 40 pieces of 16 KiB, two per second.
start_slow_transfer() {
  # shellcheck disable=SC2016 # expanded by the shell of the container
  weft exec "$own" sh -c '
    mkdir -p /www/cgi-bin
    head -c 16384 /www/file >/www/piece
    cat >/www/cgi-bin/slow <<-SLOW
	#!/bin/sh
	printf "Content-Type: application/octet-stream\r\n\r\n"
	for n in \$(seq 40); do cat /www/piece; sleep 0.5; done
	SLOW
    chmod +x /www/cgi-bin/slow
    for n in $(seq 40); do cat /www/piece; done >/www/whole'
  tell whole "$(sum /www/whole)"
  theirs=$(ask "$other" whole)
  weft exec "$own" timeout 200 wget -qO /tmp/slow "http://task$other/cgi-bin/slow" &
  fetching=$!
  wait_for 60 weft exec "$own" test -s /tmp/slow
}

# Waits until the transfer of `start_slow_transfer` ends, and checks the file.
finish_slow_transfer() {
  wait "$fetching"
  [ "$(sum /tmp/slow)" = "$theirs" ]
}
