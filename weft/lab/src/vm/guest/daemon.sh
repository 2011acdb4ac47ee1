#!/bin/sh
# Starts the daemon, waits for it, or stops it as weft.service does.
# shellcheck shell=dash
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/.lab/bin
log=/var/log/weft.log pid_file=/run/lab-daemon.pid daemon=''
# shellcheck source=/dev/null
. /.lab/settings

# A process that has ended has no program, even before it is reaped.
has_ended() { [ -s $pid_file ] && read -r pid <$pid_file && [ ! -e "/proc/$pid/exe" ]; }

case $1 in
  start)
    echo $$ >$pid_file
    ulimit -n 1048576
    eval "exec $daemon" </dev/null >>$log 2>&1
    ;;
  wait)
    until [ -S /run/weft/weft.sock ]; do
      if has_ended; then tail -n 10 $log; exit 1; fi
      sleep 0.2
    done
    ;;
  stop)
    has_ended || kill "$pid"
    until has_ended; do sleep 0.1; done
    /.lab/bin/weft system reset --force --keep-state >>$log 2>&1
    ;;
esac
