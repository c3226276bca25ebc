#!/bin/sh
# As much of systemd as a rollout needs: runs units of the form NAME@NODE as they say.
set -eu
for last; do :; done
name=${last%@*} node=${last#*@}
unit=/etc/systemd/system/$name@.service pid=/run/$name-$node.pid
setting() { sed -n "s/^$1=//p" "$unit" | sed "s/%i/$node/g"; }
stop() {
  [ -f "$pid" ] || return 0
  kill "$(cat "$pid")" 2>/dev/null || true
  tail --sleep-interval 0.1 --pid "$(cat "$pid")" -f /dev/null
}
case $1 in
  daemon-reload) ;;
  enable) : >"$pid.enabled" ;;
  disable) rm -f "$pid.enabled" ;;
  is-enabled) [ -f "$pid.enabled" ] && echo enabled ;;
  show) if [ -f "$pid" ] && kill -0 "$(cat "$pid")" 2>/dev/null; then echo SubState=running; else echo SubState=dead; fi ;;
  stop) stop ;;
  restart)
    stop
    user=$(setting User)
    install -d -o "$user" -g "$user" -m "$(setting StateDirectoryMode)" "/var/lib/$(setting StateDirectory)"
    ulimit -n "$(setting LimitNOFILE)" 2>/dev/null || true
    cd /
    for variable in $(sed -n 's/^Environment=//p' "$unit" "/etc/systemd/system/$last.service.d/10-machine.conf" 2>/dev/null); do
      export "${variable?}"
    done
    # shellcheck disable=SC2046
    setsid setpriv --reuid "$user" --regid "$user" --init-groups --no-new-privs $(setting ExecStart) \
      >>"/var/log/$name-$node.log" 2>&1 </dev/null &
    echo $! >"$pid"
    ;;
  *) echo "systemctl $1 is not part of this test" >&2 && exit 1 ;;
esac
