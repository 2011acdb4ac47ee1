#!/bin/sh
# Macvlan networks on 802.1Q sub-interfaces of one card, on two machines. Members of one VLAN reach each other, VLANs
# are isolated. Sub-interfaces created by Weft are deleted with their last user, those of the administrator remain.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

other=$((3 - VM))
# Last byte of the first address on this machine and on the other one in each subnet. Each machine assigns its own
# range.
own_first=$((VM * 64 + 5)) other_first=$((other * 64 + 5))

# Creates a network on a VLAN.
trunk() { # VLAN [OPTION...]
  vlan=$1; shift
  weft network create -d macvlan --subnet "192.168.$vlan.0/24" --gateway "192.168.$vlan.1" \
    --ip-range "192.168.$vlan.$((VM * 64))/26" -o "parent=eth0.$vlan" "$@" "trunk$vlan" >/dev/null
}
# Runs a container on a VLAN, with an address that ends with HOST.
member() { # NAME VLAN HOST
  weft run -d --name "$1" --network "trunk$2" --ip "192.168.$2.$3" "$image" sleep 1000000 >/dev/null
}
remove() { weft rm -f "$@" >/dev/null; }
reaches() { wait_for 60 weft exec "$1" ping -c 1 -W 1 "$2" >/dev/null; } # NAME ADDRESS
reaches_not() { # NAME ADDRESS
  if weft exec "$1" ping -c 2 -W 1 "$2" >/dev/null; then echo "$1 reaches $2" >&2; return 1; fi
}
alias_of() { cat "/sys/class/net/$1/ifalias"; }
gone() { [ ! -e "/sys/class/net/$1" ]; }

daemon
# On VLAN 70, the first machine uses a sub-interface of the administrator, and the second one creates its own.
if [ "$VM" = 1 ]; then
  ip link add link eth0 name eth0.70 type vlan id 70
  ip link set eth0.70 up
fi
for vlan in 50 60 70; do trunk $vlan; done
gone eth0.50
for vlan in 50 60 70; do member a$vlan $vlan "$own_first"; done
ip -d link show eth0.50 | grep -q 'vlan protocol 802.1Q id 50'
alias_of eth0.50 | grep -q '^weft'
meet members
for vlan in 50 60 70; do reaches a$vlan "192.168.$vlan.$other_first"; done
echo "members of a VLAN on two machines reach each other"

# Broadcast frames show the isolation: they reach the same VLAN, even on another network, but no other VLAN.
weft network create -d macvlan --subnet 192.168.55.0/24 -o parent=eth0.50 beside >/dev/null
weft run -d --name a55 --network beside --ip "192.168.55.$own_first" "$image" sleep 1000000 >/dev/null
has_arp_reply() { weft exec "$1" arping -f -c 3 -w 3 -I eth0 "$2" >/dev/null; } # NAME ADDRESS
has_arp_reply a60 "192.168.60.$other_first"
for to in $own_first $other_first; do
  has_arp_reply a55 "192.168.50.$to"
  if has_arp_reply a60 "192.168.50.$to"; then echo "a request on VLAN 60 got a reply from VLAN 50" >&2; exit 1; fi
done
meet asked
echo "VLANs are isolated from each other"

# A restarted daemon recognizes its own sub-interfaces.
before=$(cat /sys/class/net/eth0.*/ifindex)
crash
daemon
remove a50 a60 a70
wait_for 30 gone eth0.60
[ "$(cat /sys/class/net/eth0.50/ifindex)" = "$(echo "$before" | head -n 1)" ]
remove a55
wait_for 30 gone eth0.50
echo "a sub-interface is deleted with its last user"
if [ "$VM" = 1 ]; then
  [ -z "$(alias_of eth0.70)" ]
  ip link show eth0.70 | grep -qw UP
else
  wait_for 30 gone eth0.70
fi
weft network rm trunk50 trunk60 trunk70 beside >/dev/null
echo "the administrator's sub-interface remains"

# Members of a private network reach other machines but not each other.
trunk 80 -o mode=private
member a80 80 "$own_first"
member b80 80 $((own_first + 1))
meet private
reaches a80 "192.168.80.$other_first"
reaches b80 "192.168.80.$other_first"
reaches_not a80 "192.168.80.$((own_first + 1))"
meet private-answered
echo "private members are isolated from each other"

# A passthru network accepts only one member.
trunk 90 -o mode=passthru
member a90 90 "$own_first"
meet passthru
reaches a90 "192.168.90.$other_first"
if member b90 90 $((own_first + 1)) 2>/run/refusal; then exit 1; fi
cat /run/refusal
grep -q 'eth0.90 is in use' /run/refusal
meet passthru-answered
remove a90
wait_for 30 gone eth0.90
echo "a passthru network accepts one member"
