# Three hosts on one network. They are in no cluster yet: demo.sh shows how to make one.
sites:
  office: {subnet: 10.99.0.0/24}
nodes:
  n1: {site: office, role: none}
  n2: {site: office, role: none}
  n3: {site: office, role: none}
