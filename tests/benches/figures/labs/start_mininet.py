"""Starts a Mininet of N hosts on one Linux bridge, prints a line when two of them have pinged, and stops it."""

import sys

from mininet.net import Mininet
from mininet.nodelib import LinuxBridge
from mininet.topo import SingleSwitchTopo

# Mininet would raise limits of the whole machine.
Mininet.inited = True
net = Mininet(topo=SingleSwitchTopo(int(sys.argv[1])), switch=LinuxBridge, controller=None)
net.start()
try:
    assert net.ping([net.hosts[0], net.hosts[-1]]) == 0
    print("ready", flush=True)
finally:
    net.stop()
