#!/bin/bash
# Follows steps 1 to 4 of docs/guides/migrating.md with a Swarm of two real Docker engines.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"
source "$(dirname "$0")/prometheus.sh"

export DOCKER_HOST=unix:///run/docker.sock
for node in n1 n2; do
  # With a relative parent, containers stay in the cgroups of the lab.
  PATH=/usr/sbin:/usr/bin $node unshare --uts sh -c "hostname $node; exec dockerd --storage-driver vfs \
    --cgroup-parent docker --insecure-registry 10.99.0.0/24" &>$node.out &
  eventually $node docker version
done
docker swarm init --advertise-addr 10.99.0.1
n2 docker swarm join --token "$(docker swarm join-token -q worker)" 10.99.0.1:2377
docker node update --label-add disk=ssd n2
echo hunter2 >password
# Swarm's virtual addresses and ingress ports need IPVS, which not every kernel has.
cat >shop.yml <<END
version: "3.8"
services:
  web:
    image: $IMAGE
    command: httpd -f -h /
    stop_grace_period: 1s
    ports: [{published: 8080, target: 80, mode: host}]
    secrets: [password]
    volumes: ["data:/data"]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.labels.disk==ssd]}}
volumes: {data: {}}
secrets: {password: {file: ./password}}
END
docker stack deploy -c shop.yml shop
eventually prints hunter2 fetch 10.99.0.2:8080/run/secrets/password
container=$(n2 docker ps -q)
n2 docker exec "$container" sh -c 'echo orders >/data/seed'
discovers 10.99.0.2:8080

weft cluster init --advertise-addr 10.99.0.1 --data-path-port 4790
n2 "$WEFT" cluster join --token "$(weft cluster join-token -q worker)" 10.99.0.1:2477
prints '*shop_password*' weft import swarm
# Swarm does not list these networks under the IDs that its services have.
for network in host bridge; do docker service create -d --name "on-$network" --replicas 0 --network $network "$IMAGE"; done
prints '*the network bridge is left out*+ service on-bridge*+ service on-host*' weft import swarm --plan on-host on-bridge
docker service rm on-host on-bridge
mkdir secrets
n2 docker exec "$container" cat /run/secrets/password >secrets/shop_password
weft import swarm --plan --secrets secrets --port-offset 10000 shop
weft import swarm --apply --secrets secrets --port-offset 10000 shop
eventually prints hunter2 fetch 10.99.0.2:18080/run/secrets/password
prints orders fetch 10.99.0.2:8080/data/seed

weft stack rm shop
for node in n1 n2; do weft node update --availability pause $node; done
weft import swarm --apply --secrets secrets --detach
for node in n1 n2; do
  $node "$WEFT" volume rm -f shop_data
  $node "$WEFT" volume create shop_data
done
weft volume bind shop_data n2
for node in n2 n1; do
  docker node update --availability drain $node
  eventually prints '' $node docker ps -q
  kill "$($node cat /run/docker.pid)"
  eventually $node test ! -e /run/docker.pid
  for volume in $($node find /var/lib/docker/volumes -name 'shop_*' -printf '%f '); do
    $node cp -a "/var/lib/docker/volumes/$volume/_data/." "$($node "$WEFT" volume inspect -f '{{.Mountpoint}}' "$volume")"
  done
  weft node update --availability active $node
  eventually prints orders fetch 10.99.0.2:8080/data/seed
done
