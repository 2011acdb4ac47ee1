#!/bin/bash
# Installs missing tools with apt.
#
#   setup.sh        tools for the build and the demo
#   setup.sh deb    only tools for the Debian package
#   setup.sh lint   tools for the demo and for lint.sh
#   setup.sh lab    tools for the demo, labs with VMs and the tests
#   setup.sh cross  tools for the demo, and to build for arm64
#   setup.sh arm64  the same, and to emulate it
set -euo pipefail

what=${1:-demo}

# COMMAND:PACKAGE
needs=(gcc:gcc make:make python3:python3)
[ "$what" = deb ] || needs+=(
  nft:nftables ip:iproute2 bridge:iproute2 busybox:busybox-static conntrack:conntrack
  nsenter:util-linux setsid:util-linux docker-registry:docker-registry
  umoci:umoci openssl:openssl
  faketime:faketime iptables:iptables ping:iputils-ping pgrep:procps wireguard-go:wireguard-go wg:wireguard-tools
)
# qemu and tools to unpack kernels and distributions, and Open vSwitch for tests in network namespaces.
[ "$what" != lab ] || needs+=(
  qemu-system-x86_64:qemu-system-x86 dpkg-deb:dpkg ovs-vsctl:openvswitch-switch mmdebstrap:mmdebstrap
  git:git ssh:openssh-client dbus-daemon:dbus dhcpcd:dhcpcd-base ctr:containerd dockerd:docker.io
  qemu-img:qemu-utils depmod:kmod curl:curl mke2fs:e2fsprogs docker-compose:docker-compose buildah:buildah
  keepalived:keepalived tshark:tshark slirp4netns:slirp4netns sfdisk:fdisk
)
# Ubuntu has Chromium only as a snap, which cannot run in the lab.
if [ "$what" = lab ] && grep -qx ID=debian /etc/os-release; then needs+=(chromium:chromium chromedriver:chromium-driver); fi
[ "$what" != lint ] || needs+=(shellcheck:shellcheck git:git)
[ "$what" != arm64 ] || { needs+=(qemu-system-aarch64:qemu-system-arm); what=cross; }
[ "$what" != cross ] || needs+=(aarch64-linux-gnu-gcc:gcc-aarch64-linux-gnu)
# cargo-deb uses dpkg-shlibdeps to find the packages of shared libraries.
[ "$what" = demo ] || [ "$what" = lint ] || needs+=(dpkg-shlibdeps:dpkg-dev strip:binutils)
missing=()
for need in "${needs[@]}"; do
  command -v "${need%%:*}" >/dev/null || missing+=("${need##*:}")
done
# A dynamically linked busybox does not run in a root file system without libraries.
if [ "$what" != deb ] && [ -e /bin/busybox ] && ldd /bin/busybox >/dev/null 2>&1; then missing+=(busybox-static); fi
# Rust needs the C library's development files for linking.
[ -e /usr/include/stdio.h ] || missing+=(libc6-dev)
[ "$what" != cross ] || [ -e /usr/aarch64-linux-gnu/include/stdio.h ] || missing+=(libc6-dev-arm64-cross)
python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3-venv)
[ "$what" != lab ] || /usr/bin/python3 -c 'from docker import from_env' 2>/dev/null || missing+=(python3-docker)
[ "$what" != lab ] || /usr/bin/python3 -c 'import dbus, gi, nftables' 2>/dev/null ||
  missing+=(python3-dbus python3-gi python3-nftables)
[ "$what" != lab ] || [ -e /etc/protocols ] || missing+=(netbase)
# The VMs run Debian, whose keys Ubuntu does not have by default.
[ "$what" != lab ] || [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || missing+=(debian-archive-keyring)
[ -e /etc/ssl/certs/ca-certificates.crt ] || missing+=(ca-certificates)

root=(env DEBIAN_FRONTEND=noninteractive)
[ "$(id -u)" = 0 ] || root=(sudo "${root[@]}")
if [ ${#missing[@]} -gt 0 ]; then
  mapfile -t missing < <(printf '%s\n' "${missing[@]}" | sort -u)
  echo "installing: ${missing[*]}"
  "${root[@]}" apt-get update -qq
  # Tests start their own Docker, registry and Open vSwitch. With this policy no package starts a service.
  policy=/usr/sbin/policy-rc.d
  (
    if [ ! -e $policy ]; then
      trap '"${root[@]}" rm $policy' EXIT
      printf '#!/bin/sh\nexit 101\n' | "${root[@]}" install /dev/stdin $policy
    fi
    "${root[@]}" apt-get install -y -qq --no-install-recommends "${missing[@]}" </dev/null >/dev/null
  )
  # Nor do the new servers start at the next boot.
  for package in "${missing[@]}"; do
    case $package in
      docker.io) units=(docker.service docker.socket) ;;
      containerd | docker-registry | openvswitch-switch) units=("$package.service") ;;
      *) continue ;;
    esac
    [ ! -d /run/systemd/system ] || "${root[@]}" systemctl --quiet disable "${units[@]}"
  done
  # apt removes a tool that conflicts with a new one, such as qemu-utils of backports.
  [ -n "${WEFT_SETUP_AGAIN:-}" ] || WEFT_SETUP_AGAIN=1 exec "$0" "$@"
fi
# Clients for the tests of the Docker API are only unpacked, because their packages would start daemons.
clients=/usr/local/lib/weft-tests
if [ "$what" = lab ]; then
  downloads=$(mktemp -d)
  trap '"${root[@]}" rm -r "$downloads"' EXIT
fi
if [ "$what" = lab ] && [ ! -x $clients/usr/bin/prometheus ]; then
  "${root[@]}" apt-get update -qq
  # Debian 13 has the docker command in a package of its own.
  (cd "$downloads" && { apt-get download -qq docker-cli prometheus 2>/dev/null || apt-get download -qq docker.io prometheus; })
  for package in "$downloads"/*.deb; do "${root[@]}" dpkg-deb -x "$package" $clients; done
fi
# So are the servers in the storm's images, with the packages that they need and this host lacks.
servers=$clients/servers
if [ "$what" = lab ] && [ ! -d $servers ]; then
  mkdir -p "$downloads/servers/partial"
  "${root[@]}" apt-get update -qq
  "${root[@]}" apt-get install -y -qq --no-install-recommends --download-only -o APT::Sandbox::User=root \
    -o "Dir::Cache::archives=$downloads/servers" postgresql nginx redis-tools python3-psycopg2 </dev/null >/dev/null
  "${root[@]}" mkdir -p $servers.new
  "${root[@]}" find "$downloads/servers" -name '*.deb' -exec dpkg-deb -x {} $servers.new ';'
  "${root[@]}" mv $servers.new $servers
fi
# So are the firewalls, which would close the ports of this machine.
firewalls=$clients/firewalls
if [ "$what" = lab ] && [ ! -d $firewalls ]; then
  mkdir "$downloads/firewalls"
  "${root[@]}" apt-get update -qq
  (cd "$downloads/firewalls" && apt-get download -qq firewalld python3-firewall ufw)
  "${root[@]}" find "$downloads/firewalls" -name '*.deb' -exec dpkg-deb -x {} $firewalls.new ';'
  "${root[@]}" mv $firewalls.new $firewalls
fi
# So is etcd, which finds its peers by SRV records.
etcd=$clients/etcd
if [ "$what" = lab ] && [ ! -d $etcd ]; then
  mkdir "$downloads/etcd"
  "${root[@]}" apt-get update -qq
  (cd "$downloads/etcd" && apt-get download -qq etcd-server etcd-client)
  "${root[@]}" find "$downloads/etcd" -name '*.deb' -exec dpkg-deb -x {} $etcd.new ';'
  "${root[@]}" mv $etcd.new $etcd
fi
# So is haproxy, which stands in front of routes.
balancer=$clients/balancer
if [ "$what" = lab ] && [ ! -d $balancer ]; then
  mkdir -p "$downloads/balancer/partial"
  "${root[@]}" apt-get update -qq
  "${root[@]}" apt-get install -y -qq --no-install-recommends --download-only --reinstall -o APT::Sandbox::User=root \
    -o "Dir::Cache::archives=$downloads/balancer" haproxy </dev/null >/dev/null
  "${root[@]}" find "$downloads/balancer" -name '*.deb' -exec dpkg-deb -x {} $balancer.new ';'
  "${root[@]}" mv $balancer.new $balancer
fi
# So are sshd and sudo, which only the hosts of tests get.
logins=$clients/logins
if [ "$what" = lab ] && [ ! -d $logins ]; then
  mkdir -p "$downloads/logins/partial"
  "${root[@]}" apt-get update -qq
  "${root[@]}" apt-get install -y -qq --no-install-recommends --download-only -o APT::Sandbox::User=root \
    -o "Dir::Cache::archives=$downloads/logins" openssh-server sudo </dev/null >/dev/null
  "${root[@]}" mkdir -p $logins.new/usr
  "${root[@]}" find "$downloads/logins" -name '*.deb' -exec dpkg-deb -x {} $logins.new ';'
  # The users of this machine must not reach a sudo that gets no updates.
  "${root[@]}" chmod 700 $logins.new
  "${root[@]}" mv $logins.new $logins
fi
# So is pebble, the certificate authority for routes.
if [ "$what" = lab ] && [ ! -d $clients/pebble ]; then
  mkdir "$downloads/pebble"
  "${root[@]}" apt-get update -qq
  (cd "$downloads/pebble" && apt-get download -qq pebble)
  "${root[@]}" dpkg-deb -x "$downloads"/pebble/*.deb $clients/pebble.new
  "${root[@]}" mv $clients/pebble.new $clients/pebble
fi
# Without PyPI or br_netfilter, the tests that need them fail and the others still run.
python=$clients/python
packages=('grpcio==1.80.*' 'grpcio-reflection==1.80.*' 'grpcio-status==1.80.*' 'prometheus-client==0.23.*' 'cryptography==51.*')
packages+=('grpcio-tools==1.80.*' 'mypy-protobuf==5.*' hatchling==1.33.0 pytest==9.2.0 'jsonschema==4.*' 'PyYAML==6.*')
if [ "$what" = lab ] && [ "$(cat $python/installed 2>/dev/null)" != "${packages[*]}" ]; then
  "${root[@]}" python3 -m venv --clear $python
  if "${root[@]}" $python/bin/pip install -q --disable-pip-version-check "${packages[@]}"; then
    echo "${packages[*]}" | "${root[@]}" tee $python/installed >/dev/null
  else
    echo "warning: cannot install ${packages[*]} from PyPI" >&2
  fi
fi
# The tests need br_netfilter in their namespaces. The bridges of this machine must go on without it.
if [ "$what" = lab ] && [ ! -d /proc/sys/net/bridge ]; then
  if "${root[@]}" modprobe br_netfilter; then
    echo 0 | "${root[@]}" tee /proc/sys/net/bridge/bridge-nf-call-{arp,ip,ip6}tables >/dev/null
  else
    echo "warning: cannot load the kernel module br_netfilter" >&2
  fi
fi
command -v cargo >/dev/null || {
  echo "error: cargo is missing: install Rust 1.100 or newer" >&2
  echo "hint: curl https://sh.rustup.rs -sSf | sh" >&2
  exit 1
}
# Debug builds of these tools are fast enough, and ready sooner.
if [ "$what" = lab ] && ! cargo nextest --version >/dev/null 2>&1; then
  echo "installing: cargo-nextest"
  CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug cargo-nextest@0.9.155
fi
[ "$what" != deb ] || command -v cargo-deb >/dev/null || cargo install --quiet --locked --debug cargo-deb
