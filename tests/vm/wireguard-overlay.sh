#!/bin/sh
# Tests of encrypted networks in weft-overlay on a kernel with WireGuard. Hosts are namespaces of one machine and use
# the kernel's WireGuard, the userspace process, or both. The test binary is added as /lab/kernel.
# shellcheck source=tests/vm/lab.sh
. /lab/lab.sh

/lab/kernel --test-threads 1 --include-ignored encrypted::kernel:: encrypted_vxlan_device
