#!/bin/bash
# Records the messages in a cluster of two managers and a worker, for manager/tests/raft/recorded.rs. WEFT is the program
# of a release, built with its record.patch.
# In a network, mount and process namespace of its own: record.sh WEFT FILE
set -euo pipefail
weft=$1 file=$2

mount -t tmpfs none /srv
mount -t tmpfs none /run
mkdir -p /srv/image/bin
for name in sh sleep; do cp "$(command -v busybox)" /srv/image/bin/$name; done
on() { nsenter --net="/run/netns/h$1" "$weft" -H "unix:///run/h$1/weft.sock" "${@:2}"; }

ip link add switch up type bridge
for n in 1 2 3; do
  ip netns add h$n
  ip link add port$n master switch up type veth peer name eth0 netns h$n
  printf 'link set lo up\naddress add 10.99.0.%s/24 dev eth0\nlink set eth0 up\n' $n | ip -n h$n -batch -
  WEFT_RECORD=/srv/record nsenter --net=/run/netns/h$n \
    "$weft" daemon --node-name h$n --state-dir /srv/h$n --run-dir /run/h$n &
  until on $n info >/dev/null 2>&1; do sleep 0.1; done
done

on 1 cluster init --advertise-addr 10.99.0.1
on 2 cluster join --token "$(on 1 cluster join-token -q manager)" 10.99.0.1:2377
on 3 cluster join --token "$(on 1 cluster join-token -q worker)" 10.99.0.1:2377
on 1 network create -d overlay --attachable front
on 1 network create -d overlay --opt encrypted --ipv6 --subnet 10.1.0.0/24 --subnet fd00:1::/64 back
idle=(rootfs:/srv/image sh -c 'trap exit TERM; sleep 1000 & wait')
on 1 service create --name web --replicas 2 --network front --network name=back,alias=www "${idle[@]}"
on 1 service create --name agent --mode global --endpoint-mode dnsrr --network front "${idle[@]}"
on 1 service update --env-add A=1 web
on 1 service scale web=1
on 1 node update --label-add zone=a --availability drain h3
on 1 service rm web agent
until on 1 network rm back; do sleep 0.1; done
cp /srv/record "$file"
