#!/bin/bash
# The commands of docs/guides/virtual-machines.md with real machines: qemu, libvirt, and a hypervisor that needs a bridge.
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh"

shop
tree=$(dirname "$0")/../../../../target/interop-kernel
kernel=$(realpath "$tree"/boot/vmlinuz-*)
mkdir -p guest/{bin,etc,www}
cp /bin/busybox guest/bin/
find "$tree" -regex '.*/\(virtio\(_ring\|_pci.*\|_net\)?\|.*failover\)\.ko.*' -exec cp {} guest/ \;
cat >guest/init <<'END'
#!/bin/busybox sh
/bin/busybox --install /bin
# Each round loads the modules whose dependencies are there.
for round in 1 2 3 4; do for module in /*.ko*; do insmod $module 2>&-; done; done
ip link set eth0 up
udhcpc -fq -O staticroutes -O mtu -s /lease
until wget -O /www/fetched web/seed; do sleep 1; done
exec httpd -f -h /www
END
cat >guest/lease <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip link set eth0 mtu $mtu
ip address add $ip/$mask dev eth0
set -- $staticroutes
while [ $# -gt 0 ]; do ip route add $1 via $2 dev eth0; shift 2; done
echo nameserver $dns >/etc/resolv.conf
END
chmod +x guest/{init,lease}
(cd guest && find . | busybox cpio -o -H newc) >initrd

# boot NAME TAP
boot() {
  qemu-system-x86_64 -accel tcg -m 192 -display none -serial "file:$1.out" -kernel "$kernel" -initrd initrd \
    -append 'console=ttyS0 quiet' -nic "tap,ifname=$2,script=no,downscript=no,model=virtio-net-pci" &>qemu.out &
}
# A task on the other node reads what the machine has fetched from the service.
answers() { eventually prints seed weft exec web.1 timeout 3 wget -qO- "$1/fetched"; }

weft attach --tap tap-db --network shop --name db >/dev/null
boot db tap-db
answers db
kill $!

weft attach --bridge vmbr101 --network shop --name mail >/dev/null
ip tuntap add tap101i0 mode tap
ip link set tap101i0 master vmbr101 up
boot mail tap101i0
answers mail
kill $!

weft attach --tap tap-ci --network shop --name ci >/dev/null
cat >ci.xml <<END
<domain type='qemu'>
  <name>ci</name>
  <memory unit='MiB'>192</memory>
  <os><type>hvm</type><kernel>$kernel</kernel><initrd>$HOME/initrd</initrd></os>
  <devices>
    <interface type='ethernet'>
      <target dev='tap-ci' managed='no'/>
      <model type='virtio'/>
    </interface>
  </devices>
</domain>
END
# The embedded driver needs no daemon, and keeps its files in one directory.
mkdir -p libvirt/etc
printf '%s\n' {user,group}'="root"' {cgroup_controllers,namespaces}'=[]' 'stdio_handler="file"' \
  'security_driver="none"' remember_owner=0 >libvirt/etc/qemu.conf
# It looks up its default user even if that is not used.
for file in passwd group; do
  sed "1{p;s/^root/libvirt-qemu/}" /etc/$file >$file
  mount --bind $file /etc/$file
done
export LIBVIRT_DEFAULT_URI="qemu:///embed?root=$HOME/libvirt"
virsh create ci.xml
answers ci
