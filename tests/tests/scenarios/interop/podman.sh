#!/bin/bash
# Podman with Weft as a plugin of netavark, and archives in both directions.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

shop
weft network plugin netavark --install "$HOME/plugins"
tools=$(dirname "$(command -v podman)")
export CONTAINERS_CONF=$HOME/containers.conf STORAGE_DRIVER=vfs PODMAN_IGNORE_CGROUPSV1_WARNING=1
cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
helper_binaries_dir = ["$tools/../lib/podman"]
[network]
netavark_plugin_dirs = ["$HOME/plugins"]
network_config_dir = "$HOME/networks"
END
mkdir -p .config/containers
echo '{"default": [{"type": "insecureAcceptAnything"}]}' >.config/containers/policy.json

weft save "$IMAGE" | podman load
for format in docker-archive oci-archive; do
  weft rmi "$IMAGE"
  podman save --format $format "$IMAGE" | weft load
  prints seed weft run --rm --pull never "$IMAGE" cat /data/seed
done

CGROUP=weft-podman-$$
podman network create -d weft shop
podman run -d --cgroup-parent "$CGROUP" --network shop --name app "$IMAGE" httpd -f -h /data
eventually prints seed podman exec app wget -qO- web/seed
eventually prints seed weft exec web.1 wget -qO- app/seed
podman rm -f -t 0 app
prints '' weft attach ls -q
