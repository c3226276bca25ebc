#!/usr/bin/env bash
# Runs a command beside a real Docker engine, and optionally a real kubelet. They have namespaces and cgroups of their
# own, which end with the command, and no route to any other network. See "Containers" in docs/design/testing.md.
#
#   engine.sh check                 prints why this machine cannot run them, and fails; otherwise prints nothing
#   engine.sh prepare               downloads the programs, unless that is done
#   engine.sh docker COMMAND        runs COMMAND in the empty folder /w, with docker and docker compose
#   engine.sh kubernetes COMMAND    the same, with kubectl. `load IMAGE` hands one of Docker's images to the kubelet
#
# The programs are kept in .programs/engine, or in the folder that TEST_ENGINE names.
set -eu
PATH=$PATH:/usr/sbin
here=$(dirname "$(realpath "$0")")
checkout=$(realpath "$here/../..")
programs=$(realpath -m "${TEST_ENGINE:-$checkout/.programs/engine}")
controllers="cpu cpuacct cpuset memory devices freezer blkio pids"
# Ends an engine whose command hangs.
seconds_max=3600

refuse() {
  echo "$1"
  exit 1
}

# The caller's cgroup for a controller. Its limits also apply to the engine's cgroups, which are its children.
own_cgroup() {
  echo "/sys/fs/cgroup/$1$(sed -n "s/^[0-9]*:\(name=\)\?$1://p" /proc/self/cgroup)"
}

check() {
  [ "$(uname -sm)" = "Linux x86_64" ] || refuse "Linux on x64"
  [ "$(id -u)" = 0 ] || refuse "root"
  for controller in $controllers systemd; do
    grep -qE "^[0-9]+:(name=)?$controller:" /proc/self/cgroup || refuse "cgroups v1, with a hierarchy for $controller alone"
    [ -w "$(own_cgroup "$controller")" ] || refuse "the right to create cgroups for $controller"
  done
  unshare --mount --net --pid --uts --ipc --cgroup --fork true 2>/dev/null || refuse "the right to create namespaces"
  grep -qw overlay /proc/filesystems || refuse "the overlay file system"
  [ ! -e "$programs/base.tar" ] || return 0
  for program in apt-get micromamba; do
    command -v "$program" >/dev/null || refuse "$program, to download Docker and Kubernetes"
  done
}

# remove_run FOLDER, after its processes were killed. A cgroup stays busy until the last of them has exited.
remove_run() {
  for controller in $controllers systemd; do
    cgroup=$(cat "$1/cgroup.$controller" 2>/dev/null) || continue
    for _ in $(seq 300); do
      [ -d "$cgroup" ] || break
      find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
    done
    # The folder stays, so that the next run tries again.
    [ ! -d "$cgroup" ] || { echo "Cannot remove the cgroup $cgroup: it still has processes" >&2 && return 1; }
  done
  rm -rf --one-file-system "$1"
}

# Creates the folder $run. It is locked while it is in use, so an unlocked one was left by a run that was killed.
begin_run() {
  mkdir -p "$programs/runs"
  exec 4<"$programs/runs"
  flock 4
  for left in "$programs"/runs/*/; do
    [ ! -d "$left" ] || ! flock --nonblock "$left" true || remove_run "$left" || true
  done
  run=$(mktemp -d "$programs/runs/XXXXXX")
  exec 5<"$run" 4<&-
  flock 5
}

end_run() {
  trap '' HUP INT TERM
  [ -z "${child:-}" ] || { kill -KILL -- "-$child" && wait "$child"; } 2>/dev/null || true
  remove_run "$run"
}

run_isolated() {
  reason=$(check) || { echo "Cannot start the engine: it needs $reason" >&2 && exit 2; }
  bash "$here/engine/prepare.sh" "$programs" >&2 </dev/null
  begin_run
  trap end_run EXIT
  trap 'exit 143' HUP INT TERM
  for controller in $controllers systemd; do
    cgroup=$(own_cgroup "$controller")/carillon-engine-${run##*/}
    echo "$cgroup" >"$run/cgroup.$controller"
    mkdir "$cgroup"
    [ "$controller" != cpuset ] || for file in cpus mems; do cat "$cgroup/../cpuset.$file" >"$cgroup/cpuset.$file"; done
  done
  # The name server and the tests' writer run on Bun.
  bun=$(PATH=$checkout/node_modules/.bin:$PATH command -v bun)
  export programs run controllers bun
  (
    for file in "$run"/cgroup.*; do echo "$BASHPID" >"$(cat "$file")/cgroup.procs"; done
    exec timeout -s KILL "$seconds_max" unshare --mount --net --pid --uts --ipc --cgroup --fork --kill-child \
      bash "$here/engine/root.sh" "$@"
  ) <&0 &
  child=$!
  code=0
  wait "$child" || code=$?
  # Its id may soon be another process's.
  child=
  return "$code"
}

case ${1:-}:$# in
  check:1) check ;;
  prepare:1) bash "$here/engine/prepare.sh" "$programs" ;;
  docker:2 | kubernetes:2) run_isolated "$@" ;;
  *) sed -n 's/^#   //p' "$0" >&2 && exit 2 ;;
esac
