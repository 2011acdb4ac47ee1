#!/bin/bash
# A swarm of two nodes with a stack, and Prometheus on the read-only socket.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

worker() { DOCKER_HOST=$LAST_HOST docker "$@"; }
# The end of an update changes the version of the service, on which the next command depends.
update_is() { eventually prints "$1" docker service inspect -f '{{.UpdateStatus.State}}' app_web; }
tasks() { docker service ps -qf desired-state=running app_web; }

prints '*docker swarm join --token WFTKN*10.99.0.1:2377*' docker swarm init --advertise-addr 10.99.0.1
prints '*as a worker*' worker swarm join --token "$(docker swarm join-token -q worker)" 10.99.0.1:2377
eventually prints 'n1 Ready n2 Ready' docker node ls --format '{{.Hostname}} {{.Status}}'
gives 1 '*not a swarm manager*' worker node ls
prints '' reader swarm join-token -q manager
"$WEFT" node update --down-after 1m n2
docker node update --label-add zone=b n2
prints '*"DownAfter": 60000000000*' "$WEFT" node inspect n2
docker swarm update --task-history-limit 3
prints '*Retention Limit: 3*' docker info
prints "$(docker node inspect -f '{{.ID}}' self)" docker info -f '{{range .Swarm.RemoteManagers}}{{.NodeID}}{{end}}'

echo first >token
echo settings >site.conf
cat >stack.yml <<END
version: "3.8"
services:
  web:
    image: $IMAGE
    command: sh -c 'cat /site.conf; exec httpd -f -h /run/secrets'
    init: true
    environment: {PASSWORD: hidden}
    extra_hosts: ["db:10.99.0.7"]
    ports: ["8080:80"]
    secrets: [token]
    configs: [{source: site, target: /site.conf}]
    volumes: ["data:/data", {type: tmpfs, target: /cache, tmpfs: {size: 1000000}}]
    logging: {driver: json-file, options: {max-size: 1m}}
    deploy:
      labels: {team: shop}
      placement: {constraints: [node.labels.zone==b]}
      resources: {limits: {memory: 64M}, reservations: {memory: 16M}}
      update_config: {order: start-first, monitor: 1s}
volumes: {data: {}}
secrets: {token: {file: ./token}}
configs: {site: {file: ./site.conf}}
END
docker stack deploy -c stack.yml app
eventually prints 'app_web 1/1 \*:8080->80/tcp' docker stack services --format '{{.Name}} {{.Replicas}} {{.Ports}}' app
eventually prints first fetch 10.99.0.1:8080/token
prints 'app_web.1 n2' docker stack ps --format '{{.Name}} {{.Node}}' app
prints 'app_web.1.*@n2 *| settings' docker service logs app_web
prints '*10.99.0.7*db*' worker exec "$(worker ps -qf label=com.docker.swarm.service.name=app_web)" cat /etc/hosts
prints "*$IMAGE@sha256:*" docker service inspect --pretty app_web
prints '*"PASSWORD"*' reader service inspect app_web
prints '*"PASSWORD"*' reader inspect --type task "$(tasks)"
prints 9 docker config inspect -f '{{len .Spec.Data}}' app_site
prints 0 reader config inspect -f '{{len .Spec.Data}}' app_site

/usr/bin/python3 "$(dirname "$0")/panels.py"

# All targets are dropped, so that Prometheus lists them without scraping.
cat >prometheus.yml <<END
scrape_configs:
  - job_name: swarm
    relabel_configs: [{action: drop}]
    dockerswarm_sd_configs:
      - {host: "$READ_HOST", role: tasks, refresh_interval: 1s}
      - {host: "$READ_HOST", role: services, refresh_interval: 1s}
      - {host: "$READ_HOST", role: nodes, port: 9100}
END
prometheus --config.file prometheus.yml --storage.tsdb.path tsdb --web.listen-address 127.0.0.1:9090 &>prometheus.log &
trap 'kill $!' EXIT
address=$(docker inspect --type task -f '{{index (index .NetworksAttachments 0).Addresses 0}}' "$(tasks)")
vip=$(docker service inspect -f '{{(index .Endpoint.VirtualIPs 0).Addr}}' app_web)
for target in "${address%/*}:8080" "${vip%/*}:8080" 10.99.0.2:9100; do
  eventually prints "*\"__address__\":\"$target\"*" fetch 127.0.0.1:9090/api/v1/targets
done

# Neither the same file nor a spec that the client has sent back replaces a task.
before=$(tasks)
docker stack deploy -c stack.yml app
gives 1 '*would all write volume app_data*' docker service scale app_web=2
"$WEFT" service scale -d --share-volumes app_web=2
prints '*converged*' docker service scale app_web=2
prints "$before *" tasks
echo second >token
docker stack deploy -c stack.yml app
eventually prints second fetch 10.99.0.2:8080/token
update_is completed
docker service update --env-rm PASSWORD app_web
update_is completed
prints '[]' docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' app_web
docker service rollback -d app_web
update_is rollback_completed
prints '*PASSWORD=hidden*' docker service inspect app_web

docker service create --name job --mode replicated-job --replicas 2 --network host "$IMAGE" true
prints '*2/2 completed*' docker service ls -f mode=replicated-job
gives 1 '*GenericResources: not supported*' docker service create -d --generic-resource ssd=1 "$IMAGE"
gives 1 '*would send no logs*' docker service update -d --log-driver gelf app_web
prints '*read as true*' "$WEFT" network create -d overlay -o encrypted=yes secure
prints '*volume driver rexray*' docker service create -d --name far \
  --mount src=far,dst=/far,volume-driver=rexray,volume-opt=size=20,volume-label=weft.scope=node "$IMAGE"
"$WEFT" service update -d --named-port-add peer=2380 --prefer-near node far
docker service scale -d far=2
prints '*"Port": 2380*"PreferNear": "node"*' "$WEFT" service inspect far
prints '*"weft.scope": "node"*"rexray"*"size": "20"*' docker service inspect far
gives 125 '*rexray*plugin not found*' docker run --mount src=far,dst=/far,volume-driver=rexray "$IMAGE"
docker service rm far
"$WEFT" service update --schedule @yearly --time-zone Asia/Tokyo job
docker service update -d --env-add A=1 job
prints '*@yearly (Asia/Tokyo)*-01-01 00:00 JST*' "$WEFT" service inspect --pretty job
docker service rm job
docker stack rm app
prints '' docker secret ls -q
eventually prints '' docker network ls -qf name=app_
worker swarm leave
docker swarm leave --force
