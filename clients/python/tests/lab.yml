nodes:
  n1: { role: manager }
  n2: { role: manager }
  n3: { role: manager }
