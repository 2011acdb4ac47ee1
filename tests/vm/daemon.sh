#!/bin/sh
# Cluster of one node with a network and a service of two tasks, whose names resolve.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

cluster
weft network create -d overlay --subnet 10.20.0.0/24 shop
weft service create --name web --replicas 2 --network shop "$image" sleep 1000000
first=$(weft ps -q --filter service=web | head -n 1)
both() { [ "$(weft exec "$first" nslookup -type=a tasks.web | grep -c '^Address: 10\.20\.0\.')" = 2 ]; }
wait_for 120 both
wait_for 120 weft exec "$first" sh -c 'ping -c 1 -W 1 web.1 && ping -c 1 -W 1 web.2' >/dev/null
echo "the names of both tasks resolve and both respond"
# A task that does not exist has no name.
if weft exec "$first" nslookup -type=a web.3; then exit 1; fi
