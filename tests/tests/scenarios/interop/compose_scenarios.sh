#!/bin/bash
# Runs the scenarios in the checkout $COMPOSE of docker/compose, with busybox for their images.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

weft cluster init --advertise-addr 10.99.0.1
# What the scenarios use of the real images, besides busybox.
mkdir -p image/root/{usr/bin,var,run,www}
ln -s /bin/busybox image/root/usr/bin/env
ln -s ../run image/root/var/run
echo 'Welcome to nginx!' >image/root/www/index.html
program() { printf '#!/bin/sh\n%s\n' "$2" | install /dev/stdin "image/root/usr/bin/$1"; }
program curl 'wget -qO- "$@"'
# shellcheck disable=SC2016 # for the shell of the container
program printenv 'env | sed -n "s/^${1:+$1=}//p"'
program nginx true
for name in alpine:{latest,3.{13.12,14,15}} busybox:{latest,1.35.0} bash:latest; do stand_in "$name"; done
for name in nginx:{alpine,latest}; do stand_in "$name" '"sh", "-c", "trap exit TERM; httpd -f -h /www & wait"'; done
printf '%s\n' 'unqualified-search-registries = ["docker.io"]' '[[registry]]' 'prefix = "docker.io"' \
  "location = \"${IMAGE%%/*}\"" 'insecure = true' >registries.conf
# Buildah builds, because the socket of Docker leads to Weft.
export CONTAINERS_REGISTRIES_CONF=$PWD/registries.conf BUILDAH_ISOLATION=chroot STORAGE_DRIVER=vfs
export DOCKER_HOST=unix://$PWD/none.sock PATH=/usr/sbin:/usr/bin:/bin
env -u IMAGE /usr/bin/python3 "$(dirname "$0")/compose_scenarios.py" "${COMPOSE:?name a checkout}" | tee scenarios.log
