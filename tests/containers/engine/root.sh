#!/usr/bin/env bash
# The first process in the engine's namespaces. It builds their file system and network, and continues with services.sh.
set -eu
: "${programs:?}" "${run:?}" "${controllers:?}" "${bun:?}"
root=$run/root

mount_root() {
  mkdir "$run"/{root,upper,overlay,lib,w}
  mount -t overlay overlay -o "lowerdir=$programs/tools:$programs/base,upperdir=$run/upper,workdir=$run/overlay" "$root"
  mkdir -p "$root"/{w,programs,tests/containers/engine,old}
  # Docker cannot keep its own overlays on an overlay.
  mount --bind "$run/lib" "$root/var/lib"
  mount --bind "$run/w" "$root/w"
  mount --bind -o ro "$programs" "$root/programs"
  mount --bind -o ro "$(dirname "$0")" "$root/tests/containers/engine"
  mount -t proc proc "$root/proc"
  mount -t sysfs -o ro sysfs "$root/sys"
  for folder in run dev sys/fs/cgroup; do mount -t tmpfs tmpfs "$root/$folder"; done
}

# share FILE PATH [OPTION]: shows one of the machine's files.
share() {
  touch "$root$2"
  mount --bind -o "${3:-ro}" "$1" "$root$2"
}

mount_devices() {
  for device in null zero full random urandom tty; do share "/dev/$device" "/dev/$device" rw; done
  mkdir "$root"/dev/{pts,shm}
  mount -t devpts -o newinstance devpts "$root/dev/pts"
  ln -s /proc/self/fd "$root/dev/fd"
  # The kubelet insists on reading the kernel's log. This one stays empty.
  mkfifo "$root/dev/kmsg"
}

# The cgroup namespace hides all cgroups but the engine's own.
mount_cgroups() {
  for controller in $controllers; do
    mkdir "$root/sys/fs/cgroup/$controller"
    mount -t cgroup -o "$controller" cgroup "$root/sys/fs/cgroup/$controller"
  done
  mkdir "$root/sys/fs/cgroup/systemd"
  mount -t cgroup -o none,name=systemd cgroup "$root/sys/fs/cgroup/systemd"
}

# Only the settings of this network namespace stay writable.
protect_kernel_settings() {
  for path in "$root"/proc/sys/* "$root/proc/sysrq-trigger"; do
    [[ $path == */net || ! -e $path ]] || mount --bind -o ro "$path" "$path"
  done
  # The kubelet would change these three, so it is shown plain files with the values that it wants.
  for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    file=$root/run/${setting//[\/=]/_}
    echo "${setting#*=}" >"$file"
    mount --bind -o ro "$file" "$root/proc/sys/${setting%=*}"
  done
}

# There is no route out, so nothing can be pulled.
create_network() {
  ip link set lo up
  ip link add eth0 up type bridge
  ip addr add 10.99.0.1/24 dev eth0
  hostname box
  echo "127.0.0.1 localhost box" >"$root/etc/hosts"
  echo "nameserver 10.99.0.1" >"$root/etc/resolv.conf"
  for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "$root/usr/sbin/$name"; done
}

# /proc is still the machine's, so this is the id by which other processes can enter the namespaces.
read -r pid _ </proc/self/stat
mount_root
mount_devices
mount_cgroups
protect_kernel_settings
create_network
share "$bun" /usr/local/bin/bun
if [ "$1" = kubernetes ]; then
  share "$(command -v etcd)" /usr/local/bin/etcd
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kube \
    -addext subjectAltName=IP:127.0.0.1 -keyout "$root/run/kube.key" -out "$root/run/kube.crt" 2>/dev/null
fi

cd "$root"
pivot_root . old
cd /w
/usr/bin/umount -l /old
/usr/bin/mount --make-rshared /
exec /usr/bin/env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/programs/kube/bin ENGINE_PID="$pid" \
  tini -- bash /tests/containers/engine/services.sh "$@" 5<&-
