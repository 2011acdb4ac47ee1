#!/bin/bash
# The objects of a swarm have Swarm's form, status codes and words for errors.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

# api METHOD PATH [BODY]: prints the whole response.
api() {
  /usr/bin/python3 - "${DOCKER_HOST#unix://}" "$@" <<'END'
import socket, sys
path, method, url, body = (sys.argv[1:] + [""])[:4]
with socket.socket(socket.AF_UNIX) as connection:
    connection.connect(path)
    connection.sendall(f"{method} {url} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    print(connection.makefile().read())
END
}
service() { docker service create -dq --restart-delay 1ms --stop-grace-period 1ms --name "$@" >/dev/null; }
task() { docker service ps -q --no-trunc -f desired-state=running "$1"; }
of_task() { docker inspect -f "$2" "$(task "$1")"; }

prints '*Swarm: inactive*' api GET /_ping
prints '* 400 *ListenAddr*' api POST /swarm/init '{"ListenAddr": "", "AdvertiseAddr": "10.99.0.1"}'
gives 1 '*advertise address must be a non-zero IP address*' docker swarm init --advertise-addr 0.0.0.0
gives 1 '*join token is necessary*' docker swarm join 10.99.0.1:2377
gives 1 '*not part of a swarm*' docker swarm leave
docker swarm init --advertise-addr 10.99.0.1 --default-addr-pool 10.20.0.0/16 --dispatcher-heartbeat 11s
prints '*Swarm: active/manager*' api GET /_ping
gives 1 '*already part of a swarm.*' docker swarm init
prints '* 400 *swarm is not locked*' api POST /swarm/unlock '{"UnlockKey": "a"}'
gives 1 '*minimum certificate expiry time*' docker swarm update --cert-expiry 15m
node=$(docker node ls -q)
version=$(docker node inspect -f '{{.Version.Index}}' self)
prints '* 400 *last manager*' api POST "/nodes/$node/update?version=$version" '{"Role": "worker", "Availability": "active"}'

# Settings that only tune Swarm outlast other changes, and are warned about until they are reset.
"$WEFT" cluster update --task-history-limit 4
docker swarm update --snapshot-interval 7
prints '11s 7' docker info -f '{{with .Swarm.Cluster.Spec}}{{.Dispatcher.HeartbeatPeriod}} {{.Raft.SnapshotInterval}}{{end}}'
prints '*no effect: Dispatcher.HeartbeatPeriod, Raft.SnapshotInterval*' docker info -f '{{.Warnings}}'
docker swarm update --dispatcher-heartbeat 5s --snapshot-interval 10000
prints '\[]' docker info -f '{{.Warnings}}'

prints 10.20.0.0/24 docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}' ingress
docker network create -d overlay --ingress --subnet 10.70.0.0/24 ingress
gives 1 '*is already present*' docker network create -d overlay --ingress second
prints '*ingress*' docker network rm ingress <<<y
gives 1 '*no ingress network is present*' docker service create -d -p 80:80 "$IMAGE"
network=$(docker network create -d overlay --attachable --ipam-opt a=1 net)
prints 1 docker network inspect -f '{{.IPAM.Options.a}}' net
gives 1 '*network with name net already exists*' docker network create -d overlay net
prints '* 201 *as an overlay*' api POST /networks/create '{"Name": "each", "Scope": "swarm"}'

# A new connection replaces that of a stopped container, unless it is refused.
id=$(docker create --name box --network net --network-alias old "$IMAGE" sleep 1000)
aliases() { docker inspect -f '{{.NetworkSettings.Networks.net.Aliases}}' box; }
gives 1 '*192.0.2.1*' docker network connect --ip 192.0.2.1 net box
prints "?old ${id:0:12}?" aliases
docker network connect --alias new net box
docker start box
gives 1 '*already attached to network net*' docker network connect net box
prints "?new ${id:0:12}?" aliases
prints null docker inspect -f '{{json .HostConfig.Init}}' box
docker rm -f box

secret=$(printf word | docker secret create token -)
prints token docker secret inspect -f '{{.Spec.Name}}' "${secret:0:1}"
service web --init=false --network net --constraint engine.labels.disk==ssd --secret source=token,target=../token "$IMAGE" sleep 1000
service nowhere --constraint engine.labels.disk!=ssd "$IMAGE" sleep 1000
eventually prints "running $network" of_task web '{{.Status.State}} {{range .Spec.Networks}}{{.Target}}{{end}}'
eventually prints 'pending <nil>' of_task nowhere '{{.Status.State}} {{.Status.ContainerStatus}}'
prints ssd docker node inspect -f '{{.Description.Engine.Labels.disk}}' self
prints '* 400 *in use*' api DELETE /secrets/token

first=$(task web)
container=$(docker inspect -f '{{.Status.ContainerStatus.ContainerID}}' "${first:0:12}")
prints word docker exec "web.1.$first" cat /run/token
prints 'false <nil>' docker inspect -f '{{.HostConfig.Init}} {{.HostConfig.PidsLimit}}' "$container"
for label in "task.id=$first" service.name=web "node.id=$node"; do
  prints "$container" docker ps -q --no-trunc -f "label=com.docker.swarm.$label"
  prints "$container" "$WEFT" ps -q --no-trunc -f "label=com.docker.swarm.$label"
  prints "*container start $container*" "$WEFT" events --since 1h --until 0s -f "label=com.docker.swarm.$label"
done

gives 1 '*container is running*' docker rm "$container"
gives 1 '*managed by a service*' "$WEFT" rm "$container"
docker rm -f "$container"
gives 1 '*o such container*' docker container inspect "$container"
eventually prints failed docker inspect -f '{{.Status.State}}' "$first"
eventually prints 1/1 docker service ls -f name=web --format '{{.Replicas}}'

service job --mode replicated-job "$IMAGE" sleep 1000
eventually prints 'Complete Running*' docker service ps --format '{{.DesiredState}} {{.CurrentState}}' job
docker service rm web nowhere job
prints 'Deleted Networks: *net*' docker network prune -f

docker tag "$IMAGE" 10.99.0.1:1/local
prints '' service local --mount type=tmpfs,dst=/data --no-resolve-image 10.99.0.1:1/local sleep 1000
docker service rm local

# A node that has left comes back with another port, and a manager recovers right after its loss.
last() { DOCKER_HOST=$LAST_HOST docker "$@"; }
last swarm join --token "$(docker swarm join-token -q worker)" 10.99.0.1:2377
last swarm leave
last swarm join --listen-addr 0.0.0.0:2400 --token "$(docker swarm join-token -q manager)" 10.99.0.1:2377
nsenter -t "$LAST_PID" -n ip link set eth0 down
docker swarm init --force-new-cluster
prints 1 docker info -f '{{.Swarm.Managers}}'
docker swarm leave --force
