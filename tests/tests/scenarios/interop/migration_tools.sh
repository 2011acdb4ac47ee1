#!/bin/bash
# Follows step 5 of docs/guides/migrating.md after migration.sh. The daemons now serve Docker's socket.
# shellcheck source-path=SCRIPTDIR

# migration.sh has given each host a /run of its own.
export DOCKER_HOST=unix:///run/docker.sock
source "$(dirname "$0")/../docker_api/common.sh"
source "$(dirname "$0")/prometheus.sh"

prints '*Server: Weft*' docker version
prints '660 docker' stat -c '%a %G' /run/docker.sock
eventually prints 'shop_web 1/1' docker stack services --format '{{.Name}} {{.Replicas}}' shop
discovers 10.99.0.2:8080

"$WEFT" stack deploy -c shop.yml --plan shop
"$WEFT" stack deploy -c shop.yml shop
prints hunter2 fetch 10.99.0.2:8080/run/secrets/password
prints orders fetch 10.99.0.2:8080/data/seed
