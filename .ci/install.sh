#!/bin/sh
# Installs the programs that the long tests need: from Debian's packages, and Kubernetes, MinIO, actionlint and
# PowerShell from conda-forge into .programs. Without them those tests are skipped, and in CI they fail.
# With arguments, it installs only those from Debian.
set -u
cd "$(dirname "$0")/.." || exit
PATH=$PATH:/usr/sbin

# from_debian ENTRY…, each of which is a package, program:package or path:package.
from_debian() (
  missing=""
  for entry; do
    case $entry in
      # A pattern of paths has to be expanded.
      /*) eval "ls ${entry%:*}" ;;
      *) command -v "${entry%:*}" ;;
    esac >/dev/null 2>&1 || missing="$missing ${entry#*:}"
  done
  [ -z "$missing" ] && exit 0
  if [ "$(id -u)" -ne 0 ] || ! command -v apt-get >/dev/null 2>&1; then
    echo "Cannot install$missing: that needs root and apt-get" >&2
    exit 1
  fi
  export DEBIAN_FRONTEND=noninteractive
  # Keep services from starting: nginx would take port 80.
  policy=/usr/sbin/policy-rc.d
  if [ ! -e "$policy" ]; then
    trap 'rm -f "$policy"' EXIT
    # dash does not run the EXIT trap when a signal kills it.
    trap 'exit 130' HUP INT TERM
    printf '#!/bin/sh\nexit 101\n' >"$policy" && chmod +x "$policy"
  fi
  echo "Installing$missing"
  # An unreachable source fails the update, but the packages may come from another.
  apt-get update -qq
  # shellcheck disable=SC2086
  apt-get install -y -qq --no-install-recommends $missing >/dev/null
)

# from_conda_forge PROGRAM PACKAGE [FOLDER], for what Debian lacks. FOLDER has the program, if it needs the files beside it.
from_conda_forge() (
  [ -x ".programs/$1" ] || command -v "$1" >/dev/null 2>&1 && exit 0
  if ! command -v micromamba >/dev/null 2>&1; then
    echo "Cannot install $1: that needs micromamba. Install it, or put $1 on the PATH" >&2
    exit 1
  fi
  echo "Installing $1"
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  micromamba create -q -y -p "$work/env" -c conda-forge --no-deps "$2" >/dev/null && mkdir -p .programs || exit
  if [ $# -eq 2 ]; then
    cp "$work/env/bin/$1" .programs/
  else
    cp -R "$work/env/$3" .programs/ && ln -sf "$3/$1" ".programs/$1"
  fi
)

if [ $# -gt 0 ]; then
  from_debian "$@"
  exit
fi

code=0
from_debian age busybox chromium curl dash etcd:etcd-server etcdctl:etcd-client faketime fish gcc git ip:iproute2 \
  kubectl:kubernetes-client mount nats-server nginx:nginx-light nghttp:nghttp2-client openssl patroni promtool:prometheus \
  ps:procps python3 shellcheck spin ssh:openssh-client sshd:openssh-server strace systemd-analyze:systemd unshare:util-linux unzip \
  wget xz:xz-utils zsh '/usr/lib/postgresql/*/bin/postgres:postgresql' /usr/lib/python3/dist-packages/etcd:python3-etcd \
  /usr/include/stdio.h:libc6-dev || code=1
from_conda_forge kube-apiserver kubernetes-server=1.34.3 || code=1
from_conda_forge kube-controller-manager kubernetes-server=1.34.3 || code=1
from_conda_forge minio minio-server=2025.01.20.14.49.07 || code=1
from_conda_forge actionlint actionlint=1.7.12 || code=1
from_conda_forge pwsh powershell=7.6.6 powershell || code=1
exit "$code"
