#!/usr/bin/env bash
# services.sh docker|kubernetes COMMAND: starts the services inside the engine, with logs in /var/log, and runs COMMAND.
set -eu

await() {
  for _ in $(seq 600); do
    "$@" >/dev/null 2>&1 && return
    sleep 0.5
  done
  echo "Cannot start the engine: \"$*\" keeps failing" >&2
  tail -n 10 /var/log/*.log >&2
  exit 2
}

start_docker() {
  mkdir -p /etc/containerd /etc/cni/net.d
  cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "local/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni.bin_dir = "/usr/lib/cni"
END
  cat >/etc/cni/net.d/10-pods.conflist <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "bridge", "bridge": "cni0", "isGateway": true,
  "ipam": { "type": "host-local", "subnet": "10.88.0.0/24", "routes": [{ "dst": "0.0.0.0/0" }] } }] }
END
  containerd >/var/log/containerd.log 2>&1 &
  dockerd --containerd /run/containerd/containerd.sock >/var/log/dockerd.log 2>&1 &
  await docker version
  docker import /programs/base.tar debian:13-slim >/dev/null
}

start_control_plane() {
  mkdir -p ~/.kube
  echo admin,admin,1,system:masters >/run/tokens.csv
  cat >~/.kube/config <<END
apiVersion: v1
kind: Config
current-context: engine
users: [{ name: admin, user: { token: admin } }]
clusters: [{ name: engine, cluster: { server: "https://127.0.0.1:6443", certificate-authority: /run/kube.crt } }]
contexts: [{ name: engine, context: { cluster: engine, user: admin } }]
END
  # Tests may change the context of the other copy.
  cp ~/.kube/config /run/kubeconfig
  etcd --data-dir /run/etcd >/var/log/etcd.log 2>&1 &
  kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=10.99.0.1 \
    --tls-cert-file=/run/kube.crt --tls-private-key-file=/run/kube.key --token-auth-file=/run/tokens.csv \
    --service-account-key-file=/run/kube.crt --service-account-signing-key-file=/run/kube.key \
    --service-account-issuer=https://localhost --service-cluster-ip-range=10.0.0.0/24 \
    --kubelet-preferred-address-types=InternalIP >/var/log/kube-apiserver.log 2>&1 &
  await kubectl get --raw /readyz
  kube-controller-manager --kubeconfig=/run/kubeconfig --leader-elect=false --secure-port=0 \
    --controllers=statefulset,serviceaccount,root-ca-cert-publisher,garbagecollector --root-ca-file=/run/kube.crt \
    --controllers=pvc-protection,persistentvolume-binder,disruption,resourcequota \
    >/var/log/kube-controller-manager.log 2>&1 &
  kube-scheduler --kubeconfig=/run/kubeconfig --leader-elect=false --secure-port=0 >/var/log/kube-scheduler.log 2>&1 &
}

start_kubelet() {
  cat >/run/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 10.99.0.1
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [10.99.0.1]
clusterDomain: cluster.local
# It must not change the machine, or react to how full that is.
protectKernelDefaults: true
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
makeIPTablesUtilChains: false
evictionHard: { memory.available: 0% }
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
END
  printf 'FROM debian:13-slim\nENTRYPOINT ["sleep", "infinity"]\n' | docker build --quiet --tag local/pause:1 - >/dev/null
  printf '#!/bin/bash\nset -o pipefail\ndocker save "$@" | ctr -n k8s.io images import - >/dev/null\n' >/usr/local/bin/load
  chmod +x /usr/local/bin/load
  load local/pause:1
  kubelet --config /run/kubelet.yaml --kubeconfig /run/kubeconfig --node-ip 10.99.0.1 \
    --node-labels topology.kubernetes.io/region=fra >/var/log/kubelet.log 2>&1 3<>/dev/kmsg &
  # Docker drops forwarded packets.
  iptables -I FORWARD -i cni0 -j ACCEPT
  NODE_EXTRA_CA_CERTS=/run/kube.crt bun /tests/containers/engine/name_server.ts >/var/log/name_server.log 2>&1 &
  # No node controller runs, which would remove the taint.
  await kubectl taint node box node.kubernetes.io/not-ready-
}

# The volume vN is the folder /var/lib/volumes/N. Like a new disk, it has a lost+found.
create_volumes() {
  for number in $(seq 12); do
    mkdir -p "/var/lib/volumes/$number/lost+found"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: v$number }
spec:
  capacity: { storage: 50Gi }
  accessModes: [ReadWriteOnce]
  local: { path: /var/lib/volumes/$number }
  nodeAffinity:
    required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }] }
END
  done | kubectl create --validate=false -f - >/dev/null
}

start_docker
if [ "$1" = kubernetes ]; then
  start_control_plane
  start_kubelet
  create_volumes
fi
bash -c "$2"
