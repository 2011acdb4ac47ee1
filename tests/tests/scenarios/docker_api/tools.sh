#!/bin/bash
# Compose and docker-py.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

cat >compose.yml <<END
services:
  web:
    image: $IMAGE
    command: sh -c 'echo release \${RELEASE}; exec httpd -f -h /data'
    init: true
    ports: ["8080:80"]
    healthcheck: {test: wget -qO- 127.0.0.1/seed, interval: 1s}
  client:
    image: $IMAGE
    init: true
    volumes: ["files:/files"]
    depends_on: {web: {condition: service_healthy}}
volumes: {files: {}}
END
compose() { docker-compose -f compose.yml -p shop "$@"; }

export RELEASE=1
compose up -d
prints '*web*healthy*8080*' compose ps
prints '*release 1*' compose logs web
prints seed compose exec -T client wget -qO- web/seed
before=$(compose ps -q web)
compose up -d
prints "$before" compose ps -q web

# A replaced container inherits the anonymous volumes.
compose exec -T web sh -c 'echo kept >/data/seed'
RELEASE=2
compose up -d
prints '*release 2*' compose logs web
prints kept fetch 127.0.0.1:8080/seed
gives 4 '*kept*' compose run --rm -T client sh -c 'wget -qO- web/seed; exit 4'
compose down -v
prints '' docker ps -aq
prints '' docker network ls -qf type=custom

/usr/bin/python3 "$(dirname "$0")/client.py"
