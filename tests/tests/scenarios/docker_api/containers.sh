#!/bin/bash
# The docker command on one host.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

prints '*Server: Weft*' docker version
prints '*Swarm: inactive*' docker info
gives 1 '*not a swarm manager*' docker service ls

# Streams and exit codes.
docker rmi "$IMAGE"
prints '*Pull complete*seed' docker run --rm "$IMAGE" cat /data/seed
gives 7 'input' docker run --rm -i "$IMAGE" sh -c 'cat; exit 7' <<<input
prints 'out' sh -c "docker run --rm $IMAGE sh -c 'echo out; echo err >&2' 2>/dev/null"
prints '/dev/*' docker run --rm -t "$IMAGE" tty
gives 127 '*missing*' docker run --rm "$IMAGE" missing
gives 126 '*passwd*' docker run --rm "$IMAGE" /etc/passwd
gives 125 '*HostConfig.BlkioWeight: not supported*' docker run --blkio-weight 10 "$IMAGE"
# Only a missing image starts a pull.
gives 125 'docker: *container*absent*' docker run --ipc container:absent "$IMAGE"
# A message that quotes the user is not taken for another error.
gives 125 '*daemon: cannot create directory*' docker run --rm -v '/proc/not part of a cluster:/x' "$IMAGE"
prints '' docker ps -aq

# Networks.
docker network create --subnet 10.7.0.0/24 --label team=a shop
docker run -d --name web --init --network shop --network-alias www --ip 10.7.0.9 -p 8080:80 -v files:/data \
  -e PASSWORD=hidden --memory 64m --stop-signal SIGTERM "$IMAGE" sh -c 'echo one; echo two; exec httpd -f -h /data'
eventually prints seed fetch 127.0.0.1:8080/seed
prints 'web Up * 0.0.0.0:8080->80/tcp*' docker ps -f network=shop --format '{{.Names}} {{.Status}} {{.Ports}}'
prints '0.0.0.0:8080*' docker port web 80
prints 10.7.0.9 docker inspect -f '{{.NetworkSettings.Networks.shop.IPAddress}}' web
prints seed docker run --rm --network shop "$IMAGE" wget -qO- www/seed
prints seed docker run --rm --network container:web "$IMAGE" wget -qO- 127.0.0.1/seed
prints seed docker run --rm --network host "$IMAGE" wget -qO- 127.0.0.1:8080/seed
prints lo docker run --rm --network none "$IMAGE" ls /sys/class/net
docker network connect bridge web
prints seed docker run --rm --link web:db "$IMAGE" wget -qO- db/seed
docker network disconnect bridge web
docker network disconnect shop web
docker network connect --ip 10.7.0.10 shop web
prints 10.7.0.10 docker inspect -f '{{.NetworkSettings.Networks.shop.IPAMConfig.IPv4Address}}' web
docker network create -d macvlan --subnet 10.8.0.0/24 -o parent=eth0 lan
prints '*10.8.0.2/24*' docker run --rm --network lan "$IMAGE" ip address
gives 1 '*web*' docker network rm shop

# A running container.
prints SIGTERM docker inspect -f '{{.Config.StopSignal}}' web
gives 1 '*stop the container before removing*' docker rm web
gives 3 'hidden' docker exec web sh -c 'env | sed -n s/PASSWORD=//p; exit 3'
head -c 3000000 /dev/urandom >random
docker exec -i web cat <random >copy
cmp random copy
# The command leaves input unread, which must not reset the connection.
prints 1 docker exec -i web sh -c "sleep 0.2; echo 1" </dev/zero
docker exec -d web touch /tmp/detached
eventually docker exec web ls /tmp/detached
prints '2*Z two' docker logs -t --tail 1 web
docker cp random web:/tmp/
docker cp web:/tmp copied
cmp random copied/random
prints '*httpd*' docker top web
docker update --memory 96m --memory-swap 192m web
prints '* / 96MiB' docker stats --no-stream --format '{{.MemUsage}}' web
docker pause web
prints paused docker inspect -f '{{.State.Status}}' web
docker unpause web
prints '*A /tmp/random*' docker diff web
docker commit web "$IMAGE-copy"
prints /tmp/random docker run --rm "$IMAGE-copy" ls /tmp/random
prints '*Images  * 2 *' docker system df

# Clients refuse a server whose version is older than the oldest Docker that they support.
prints '25.0.0+weft.* Weft' docker version -f '{{.Server.Version}} {{(index .Server.Components 1).Name}}'
prints '25.0.0+weft.*' docker info -f '{{.ServerVersion}}'

# The read-only socket.
prints '660 4242' stat -c '%a %g' "${READ_HOST#unix://}"
prints '*"PASSWORD"*' reader inspect web
prints 'one two' reader logs web
gives 1 '*Error*' reader cp web:/etc/passwd -
for command in 'rm -f web' 'exec web true' 'export web' "save $IMAGE" 'volume create'; do
  read -ra words <<<"$command"
  gives 1 '*read-only*' reader "${words[@]}"
done

docker rename web site
docker restart site
docker kill site
prints 137 docker wait site
prints '*start*die*' docker events --since 1h --until=-2s -f container=site --format '{{.Action}}'
docker container prune -f --filter label=other
prints site docker ps -a --format '{{.Names}}'
docker rm site
gives 1 '*No such container: site*' docker logs site
prints 'Deleted Networks: shop' docker network prune -f --filter label=team=a
docker volume rm files
docker save -o saved.tar "$IMAGE"
docker system prune -af
prints '' docker images -q
prints "Loaded image: $IMAGE" docker load -i saved.tar
