#!/bin/sh
# Succeeds if nftables can send packets to a queue on this kernel, by its own expression or by the target of iptables.
unshare -n nft 'add table inet t; add chain inet t c; add rule inet t c queue' 2>/dev/null ||
  [ "$(zcat /proc/config.gz 2>/dev/null | grep -cE '^CONFIG_(NFT_COMPAT|NETFILTER_XT_TARGET_NFQUEUE|NETFILTER_NETLINK_QUEUE)=')" = 3 ]
