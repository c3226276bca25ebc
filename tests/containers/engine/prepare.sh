#!/usr/bin/env bash
# prepare.sh FOLDER: downloads the engine's programs, from Debian's packages and conda-forge.
#
#   base      a minimal Debian 13, the root of the engine's file system
#   base.tar  the same as an image, in place of a registry's debian:13-slim
#   tools     Docker, containerd and their helpers
#   kube      Kubernetes
set -eu
PATH=$PATH:/usr/sbin
programs=$1
unfinished=$programs.unfinished

mkdir -p "$(dirname "$programs")"
"$(dirname "$0")/../../../.ci/install.sh" debootstrap etcd:etcd-server ip:iproute2 openssl
[ ! -e "$programs/base.tar" ] || exit 0
exec 3<"$(dirname "$programs")"
flock 3
[ ! -e "$programs/base.tar" ] || exit 0
if [ -n "$(ls -A "$programs" 2>/dev/null)" ]; then
  echo "Cannot prepare the engine in $programs: it has other files. Name an empty folder in TEST_ENGINE" >&2
  exit 1
fi

echo "Downloading Docker and Kubernetes into $programs"
rm -rf --one-file-system "$unfinished"
mkdir -p "$unfinished"/{debs/partial,tools}
cd "$unfinished"
micromamba create -q -y -p "$PWD/kube" -c conda-forge kubernetes-{server,node,client}=1.34.3 >/dev/null
# In namespaces, so that an interruption leaves nothing mounted.
unshare --mount --pid --fork --kill-child debootstrap --variant=minbase trixie base >debootstrap.log 2>&1 ||
  { tail debootstrap.log >&2 && exit 1; }
tar -C base --exclude=./{var/lib/apt/lists,var/cache/apt,usr/share/{doc,man,locale},'dev/*'} -cf base.tar .
# Unpacked, not installed, so that no service starts.
apt-get -o Dir="$PWD/base" -o Dir::State::status="$PWD/base/var/lib/dpkg/status" -o Dir::Cache::archives="$PWD/debs" \
  -o APT::Sandbox::User=root -qq -y --download-only --no-install-recommends install \
  docker.io docker-{cli,buildx,compose} containerd runc containernetworking-plugins iptables iproute2 >/dev/null
for package in debs/*.deb; do dpkg-deb -x "$package" tools; done
rm -r debs debootstrap.log
sync -f .
mv -T "$unfinished" "$programs"
