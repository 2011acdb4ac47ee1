#!/bin/bash
# Traefik as a service, on the read-only socket.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

shop
weft service create -q --name proxy --constraint node.role==manager --network shop -p 80:80 \
  --mount "type=bind,source=${READ_HOST#unix://},target=/api.sock" \
  --mount "type=bind,source=$(command -v traefik),target=/traefik,readonly" \
  --mount type=bind,source=/usr/lib,target=/lib,readonly \
  "$IMAGE" /traefik --global.checknewversion=false --entrypoints.web.address=:80 \
  --providers.{swarm,docker}.{endpoint=unix:///api.sock,exposedbydefault=false} --providers.swarm.refreshseconds=1
site() { timeout 5 busybox wget -qO- --header "Host: $1" http://10.99.0.2/seed; }

weft service update -q --label-add=traefik.{enable=true,http.services.web.loadbalancer.server.port=80} web
eventually prints seed site web

# Containers are discovered by their events.
docker run -d --name app --network shop --expose 80 -l traefik.enable=true "$IMAGE" httpd -f -h /data
eventually prints seed site app
docker rm -f app
eventually gives 1 '*404*' site app
