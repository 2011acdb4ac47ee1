#!/bin/sh
# Tests of encrypted networks in weft-overlay on a kernel with WireGuard. Hosts are namespaces of one machine and use
# the kernel's WireGuard, the userspace process, or both. The test binary is added as /lab/kernel:
#   cargo test -p weft-overlay --test kernel --no-run
#   deploy/lab/vm run --vms 1 --memory 1024 --timeout 900 \
#     --add target/debug/deps/kernel-HASH:/lab/kernel tests/vm/wireguard-overlay.sh
# shellcheck source=deploy/lab/guest/lab.sh
. /lab/lab.sh

export WEFT_WIREGUARD=required
/lab/kernel --test-threads 1 --nocapture encrypted
