#!/bin/sh
# A volume on the kernel's NFS server.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

mkdir /export
mount -t tmpfs none /export
modprobe nfsd
mount -t nfsd none /proc/fs/nfsd
# The answers that rpc.mountd would give: the client, the export (fsid=0,no_subtree_check), and its file handle.
never=2147483647
echo "nfsd 10.99.0.1 $never lab" >/proc/net/rpc/auth.unix.ip/channel
echo "lab /export $never 9216 0 0 0" >/proc/net/rpc/nfsd.export/channel
printf '%s\n' "lab 1 \\x00000000 $never /export" >/proc/net/rpc/nfsd.fh/channel
echo '-3 +4' >/proc/fs/nfsd/versions
echo 10 >/proc/fs/nfsd/nfsv4gracetime
echo 'tcp 2049' >/proc/fs/nfsd/portlist
echo 2 >/proc/fs/nfsd/threads

daemon
echo seed >/srv/busybox/www/seed
weft volume create -o type=nfs -o o=addr=10.99.0.1,nfsvers=4 -o device=:/ shared
weft run --rm --network none -v shared:/www "$image" cp /www/seed /www/copy
[ "$(weft run --rm -v shared:/data:ro "$image" cat /data/copy)" = seed ]
weft volume rm shared
[ "$(cat /export/copy)" = seed ]
echo "the volume is filled and shared, and its files stay on the server"
