#!/bin/bash
# Installs the missing tools of a target with apt.
#
#   setup.sh build  the compiler's tools; every other set includes them
#   setup.sh        for the demo
#   setup.sh bench  for the benchmarks
#   setup.sh test   for `make test`
#   setup.sh vms    for labs of virtual machines
#   setup.sh soak   for all tests
#   setup.sh lint   for lint.sh
#   setup.sh deb    for the Debian package
#   setup.sh cross  to build for arm64
#   setup.sh arm64  the same, and to emulate it
set -euo pipefail

case ${1:-demo} in
  build | demo | lint | deb) sets=("${1:-demo}") ;;
  bench) sets=(demo bench) ;;
  test) sets=(demo bench test) ;;
  vms) sets=(demo vms) ;;
  soak) sets=(demo bench test vms soak) ;;
  cross) sets=(demo cross) ;;
  arm64) sets=(demo cross arm64) ;;
  *) echo "error: unknown set of tools: $1" >&2 && exit 2 ;;
esac
wants() { [[ " ${sets[*]} " = *" $1 "* ]]; }

# COMMAND:PACKAGE, or PATH:PACKAGE
needs=(gcc:gcc make:make /usr/include/stdio.h:libc6-dev /etc/ssl/certs/ca-certificates.crt:ca-certificates)
missing=()
if wants demo; then
  needs+=(nft:nftables ip:iproute2 busybox:busybox-static nsenter:util-linux setsid:util-linux)
  # A dynamically linked busybox does not run in a root file system without libraries.
  if [ -e /bin/busybox ] && ldd /bin/busybox >/dev/null 2>&1; then missing+=(busybox-static); fi
fi
if wants bench; then
  needs+=(
    python3:python3 conntrack:conntrack docker-registry:docker-registry umoci:umoci openssl:openssl iptables:iptables
    ping:iputils-ping pgrep:procps wireguard-go:wireguard-go wg:wireguard-tools
  )
fi
if wants test; then
  needs+=(
    faketime:faketime ovs-vsctl:openvswitch-switch git:git ssh:openssh-client dbus-daemon:dbus dhcpcd:dhcpcd-base
    ctr:containerd dockerd:docker.io curl:curl mke2fs:e2fsprogs docker-compose:docker-compose modprobe:kmod
    buildah:buildah /etc/protocols:netbase
  )
  /usr/bin/python3 -c 'from docker import from_env' 2>/dev/null || missing+=(python3-docker)
  /usr/bin/python3 -c 'import dbus, gi, nftables' 2>/dev/null || missing+=(python3-dbus python3-gi python3-nftables)
fi
if wants vms; then
  # The VMs run Debian, whose keys Ubuntu does not have by default.
  needs+=(
    qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils mmdebstrap:mmdebstrap depmod:kmod mke2fs:e2fsprogs
    sfdisk:fdisk slirp4netns:slirp4netns curl:curl python3:python3
    /usr/share/keyrings/debian-archive-keyring.gpg:debian-archive-keyring
  )
fi
if wants soak; then
  needs+=(keepalived:keepalived tshark:tshark)
  # Ubuntu has Chromium only as a snap, which cannot run in the lab.
  if grep -qx ID=debian /etc/os-release; then needs+=(chromium:chromium chromedriver:chromium-driver); fi
fi
if wants lint; then needs+=(python3:python3 shellcheck:shellcheck git:git); fi
if wants lint || wants test; then python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3-venv); fi
if wants cross; then
  needs+=(aarch64-linux-gnu-gcc:gcc-aarch64-linux-gnu /usr/aarch64-linux-gnu/include/stdio.h:libc6-dev-arm64-cross)
fi
if wants arm64; then needs+=(qemu-system-aarch64:qemu-system-arm); fi
# cargo-deb uses dpkg-shlibdeps to find the packages of shared libraries.
if wants deb || wants cross; then needs+=(python3:python3 dpkg-shlibdeps:dpkg-dev strip:binutils); fi
for need in "${needs[@]}"; do
  case $need in
    /*) [ -e "${need%%:*}" ] ;;
    *) command -v "${need%%:*}" >/dev/null ;;
  esac || missing+=("${need##*:}")
done

root=(env DEBIAN_FRONTEND=noninteractive)
[ "$(id -u)" = 0 ] || root=(sudo "${root[@]}")
updated=''
update() { [ -n "$updated" ] || { "${root[@]}" apt-get update -qq && updated=1; }; }
if [ ${#missing[@]} -gt 0 ]; then
  mapfile -t missing < <(printf '%s\n' "${missing[@]}" | sort -u)
  echo "installing: ${missing[*]}"
  update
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

# These programs are only unpacked, because their packages would start servers or close the ports of this machine.
programs=/usr/local/lib/weft-tests
# Unpacks packages into a directory of $programs. With --depends, also those that they need and this host lacks.
unpack() { # DIRECTORY [--depends] PACKAGE...
  local to=$programs/$1 downloads
  [ ! -d "$to" ] || return 0
  update
  downloads=$(mktemp -d)
  if [ "$2" = --depends ]; then
    mkdir "$downloads/partial"
    "${root[@]}" apt-get install -y -qq --no-install-recommends --download-only -o APT::Sandbox::User=root \
      -o "Dir::Cache::archives=$downloads" "${@:3}" </dev/null >/dev/null
  else
    (cd "$downloads" && apt-get download -qq -o APT::Sandbox::User=root "${@:2}")
  fi
  "${root[@]}" mkdir -p "$to.new/usr"
  "${root[@]}" find "$downloads" -name '*.deb' -exec dpkg-deb -x {} "$to.new" ';'
  # The users of this machine must not reach a sudo that gets no updates.
  [ "$1" != logins ] || "${root[@]}" chmod 700 "$to.new"
  "${root[@]}" mv "$to.new" "$to"
  "${root[@]}" rm -r "$downloads"
}
if wants test; then
  if [ ! -d $programs/clients ]; then
    update
    # Debian 13 has the docker command in a package of its own.
    if apt-get download --print-uris docker-cli >/dev/null 2>&1; then docker='docker-cli'; else docker='docker.io'; fi
    unpack clients $docker prometheus
  fi
  unpack servers --depends postgresql nginx redis-tools python3-psycopg2
  unpack firewalls firewalld python3-firewall ufw
  unpack logins --depends openssh-server sudo
  unpack pebble pebble
fi
if wants soak; then
  unpack etcd etcd-server etcd-client
  unpack balancer --depends --reinstall haproxy
fi

# Without PyPI or br_netfilter, the tests that need them fail and the others still run.
python=$programs/python
packages=('grpcio==1.80.*' 'grpcio-reflection==1.80.*' 'grpcio-status==1.80.*' 'prometheus-client==0.23.*' 'cryptography==51.*')
packages+=('grpcio-tools==1.80.*' 'mypy-protobuf==5.*' hatchling==1.33.0 pytest==9.2.0 'jsonschema==4.*' 'PyYAML==6.*')
if wants test && [ "$(cat $python/installed 2>/dev/null)" != "${packages[*]}" ]; then
  "${root[@]}" python3 -m venv --clear $python
  if "${root[@]}" $python/bin/pip install -q --disable-pip-version-check "${packages[@]}"; then
    echo "${packages[*]}" | "${root[@]}" tee $python/installed >/dev/null
  else
    echo "warning: cannot install ${packages[*]} from PyPI" >&2
  fi
fi
# The tests need br_netfilter in their namespaces. The bridges of this machine must go on without it.
if wants test && [ ! -d /proc/sys/net/bridge ]; then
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
if wants test && ! cargo nextest --version >/dev/null 2>&1; then
  echo "installing: cargo-nextest"
  CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug cargo-nextest@0.9.155
fi
! wants deb || command -v cargo-deb >/dev/null || cargo install --quiet --locked --debug cargo-deb
