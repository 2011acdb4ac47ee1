#!/bin/bash
# cnitool and Nomad with Weft as a CNI plugin.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

shop
export CNI_PATH=$HOME/plugins NETCONFPATH=$HOME/net.d
weft network plugin cni --install "$CNI_PATH"
mkdir "$NETCONFPATH"
echo '{"cniVersion": "1.0.0", "name": "shop", "plugins": [{"type": "weft"}]}' >"$NETCONFPATH/shop.conflist"

ip netns add probe
CNI_ARGS=WEFT_NAME=probe cnitool add shop /run/netns/probe
cnitool check shop /run/netns/probe
eventually weft exec web.1 ping -c 1 probe
cnitool del shop /run/netns/probe
prints '' weft attach ls -q

cat >agent.hcl <<END
disable_update_check = true
client {
  cni_path = "$CNI_PATH"
  cni_config_dir = "$NETCONFPATH"
  cpu_total_compute = 2000
  options = {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "raw_exec"
  }
}
consul {
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
END
cat >job.hcl <<END
job "app" {
  group "app" {
    network {
      mode = "cni/shop"
      cni { args = { "WEFT_NAME" = "app" } }
    }
    task "serve" {
      driver = "raw_exec"
      config {
        command = "/bin/busybox"
        args = ["sh", "-c", "nslookup web 127.0.0.11 >lookup; exec busybox httpd -f"]
      }
    }
  }
}
END
CGROUP=nomad
nomad agent -dev -log-level warn -data-dir "$HOME/nomad" -config agent.hcl &>nomad.out &
eventually prints '*ready*' nomad node status
nomad job run -detach job.hcl
eventually prints '*Address: 10.20.0.*' weft exec web.1 wget -qO- app/lookup
nomad job stop -detach app
eventually prints '' weft attach ls -q
kill -INT $!
wait $! || true
