"""Sets the GSO and GRO limits of eth0, for IPv4 and IPv6, to the argument."""

import socket
import struct
import sys

RTM_SETLINK, REQUEST_WITH_ACK = 19, 5
IFLA = {"GSO_MAX_SIZE": 41, "GRO_MAX_SIZE": 58, "GSO_IPV4_MAX_SIZE": 63, "GRO_IPV4_MAX_SIZE": 64}

request = struct.pack("4xi8x", socket.if_nametoindex("eth0"))
for attribute in IFLA.values():
    request += struct.pack("HHI", 8, attribute, int(sys.argv[1]))
with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as kernel:
    kernel.send(struct.pack("IHH8x", 16 + len(request), RTM_SETLINK, REQUEST_WITH_ACK) + request)
    (error,) = struct.unpack_from("16xi", kernel.recv(1024))
sys.exit(-error)
