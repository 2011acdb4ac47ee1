#!/bin/sh
# The second VM receives a value from the first one, writes to both outputs, and fails. The first one waits for a value
# that is never sent.
# shellcheck source=deploy/lab/guest/lab.sh
. /lab/lab.sh
if [ "$VM" = 1 ]; then
  tell word "vm$VM of $VMS"
  ask 2 nothing
fi
echo "received $(ask 1 word)"
cat /etc/added >&2
ping -c 1 -W 5 vm1 >/dev/null && echo "vm1 responds"
printf 'no newline'
exit 7
