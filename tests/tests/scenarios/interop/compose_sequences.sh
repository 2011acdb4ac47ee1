#!/bin/bash
# Starts two managers and a Docker engine, each with a /mnt of its own, and compares them.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

cluster
weft node promote n2
eventually n2 "$WEFT" node ls
for node in n1 n2; do $node mount -t tmpfs none /mnt; done
export DOCKER_HOST=unix:///run/docker.sock
# With a relative parent, containers stay in the cgroups of the lab.
PATH=/usr/sbin:/usr/bin unshare --mount sh -c 'mount -t tmpfs none /mnt; exec dockerd --storage-driver vfs \
  --cgroup-parent docker --iptables=false --bridge none --default-address-pool base=10.200.0.0/16,size=24' &>dockerd.log &
eventually docker version
docker load -i "$ARCHIVE"
# A project moves in with a directory, a named volume and that of its image.
cat >compose.yaml <<END
name: moved
services:
  db: {image: "$IMAGE", stop_signal: SIGKILL, volumes: ["./rows:/var/lib/rows", "named:/named"]}
volumes: {named: }
END
marks=({/var/lib/rows,/named,/data}/mark)
docker-compose up -d
docker-compose exec -T db touch "${marks[@]}"
gives 1 '*still runs in Docker*' weft compose up --copy-data
docker-compose stop
gives 0 '*moved_named does not get the files*' weft compose up --plan
weft compose up --copy-data
weft compose exec db ls "${marks[@]}"

# Compose itself fails in a few sequences, which do not count.
/usr/bin/python3 "$(dirname "$0")/compose_sequences.py" "${SEEDS:-1-205}" | tee sequences.log
