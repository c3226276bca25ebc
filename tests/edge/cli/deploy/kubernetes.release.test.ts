/**
 * Rollouts through the real kubectl, API server and StatefulSet controller, with real nodes. The kubelet is a stand-in
 * (kubelet.ts), and so is the transport of `kubectl exec`.
 */
import { expect } from "bun:test";
import { join } from "node:path";
import { unlessEngine } from "../../../containers/available.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { expectRestorable } from "../rollout/disasters.ts";
import { expectShareable } from "../rollout/shared_directory.ts";
import { canMakeMachines, Machine } from "./machine.ts";
import { Operator } from "./operator.ts";

const programs = join(import.meta.dir, "../../../../.programs");
const found = (name: string): string | null =>
  Bun.which(name, { PATH: `${programs}:${process.env["PATH"]}` });
const [apiServer, controllers, kubectl, etcd] = [
  "kube-apiserver",
  "kube-controller-manager",
  "kubectl",
  "etcd",
].map(found);
const withKubernetes = needs(
  "Kubernetes, etcd, and root with Linux namespaces",
  [apiServer, controllers, kubectl, etcd].every((path) => path !== null) && canMakeMachines,
);

const startControlPlane = `set -e; mkdir -p /root/kube /root/.kube; cd /root/kube
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kube -addext subjectAltName=IP:127.0.0.1 \\
    -keyout server.key -out server.crt 2>/dev/null
  printf 'admin,admin,1,system:masters\\ndeployer,deployer,2\\n' > tokens.csv
  for user in deployer admin; do
    printf '{"apiVersion":"v1","kind":"Config","current-context":"c","users":[{"name":"u","user":{"token":"%s"}}],
      "clusters":[{"name":"k","cluster":{"server":"https://127.0.0.1:6443","certificate-authority":"/root/kube/server.crt"}}],
      "contexts":[{"name":"c","context":{"cluster":"k","user":"u"}}]}' $user > $user
  done
  cp admin /root/.kube/config
  ${etcd} --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379 >etcd.log 2>&1 &
  ${apiServer} --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=10.99.0.1 \\
    --tls-cert-file=server.crt --tls-private-key-file=server.key --token-auth-file=tokens.csv --authorization-mode=RBAC \\
    --service-account-key-file=server.crt --service-account-signing-key-file=server.key \\
    --service-account-issuer=https://localhost --service-cluster-ip-range=10.0.0.0/24 >api.log 2>&1 &
  for try in $(seq 240); do curl -sf --cacert server.crt -H 'Authorization: Bearer admin' https://127.0.0.1:6443/readyz && break; sleep 0.5; done
  ${controllers} --kubeconfig=admin --leader-elect=false --secure-port=0 \\
    --controllers=statefulset,serviceaccount,pvc-protection >controllers.log 2>&1 &
  ${process.execPath} ${import.meta.dir}/kubelet.ts run >/var/log/kubelet.log 2>&1 &
  kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
  kubectl create role deployer --verb='*' --resource=pods,secrets,configmaps,services,statefulsets,poddisruptionbudgets
  kubectl create rolebinding deployer --role=deployer --user=deployer`;

/** The API server refuses the other user's `exec` before it needs a kubelet. */
const wrapper = `#!/bin/sh
if [ "$2" = exec ] && [ -z "$KUBECONFIG" ]; then shift; exec ${process.execPath} ${import.meta.dir}/kubelet.ts "$@"; fi
if [ "$2" = logs ]; then exec tail -n 20 "/var/log/$3.log"; fi
# The API server must admit the pod that asks an image for its version.
if [ "$2" = run ]; then
  for word; do shift; case $word in --rm | --attach) ;; *) set -- "$@" "$word" ;; esac; done
  ${kubectl} "$@" --dry-run=server >&2 && exec echo 0.2.0; exit 1
fi
exec ${kubectl} "$@"
`;

withKubernetes("Kubernetes: a deployment is installed, changed, renewed, extended and repaired", async () => {
  await using machine = await Machine.make();
  machine.write("/usr/local/bin/kubectl", wrapper, 0o755);
  const operator = new Operator(machine, "kubernetes");
  await operator.run(startControlPlane);

  // Regions, with plain HTTP and an etcd port: the API server only has to accept these.
  await operator.run(
    `mkdir other; cd other; carillon deploy kubernetes --regions fra,iad,sin --nodes-per-region 3 --no-tls
    sed -i 's/^\\[listen\\]/&\\netcd = ":2379"/' deploy/kubernetes/carillon.toml
    carillon deploy kubernetes --force && carillon deploy kubernetes --add-region syd
    kubectl apply --kustomize=deploy/kubernetes --dry-run=server --validate=strict --warnings-as-errors`,
  );

  await operator.install("--name c --regions fra");
  const pods = ["c-0", "c-1", "c-2"];
  expect((await operator.starts()).sort()).toEqual(pods);
  // No Secret has the CA's key, the clients' tokens or the key of the backups.
  const secrets = await operator.run(
    `kubectl get secrets -o go-template='{{range .items}}{{range $k, $v := .data}}{{$k}} {{end}}{{end}}'`,
  );
  expect(secrets.trim().split(" ").filter((name) => !/^c-\d\.(key|crt)$/.test(name))).toEqual([
    "ca.crt",
    "extra",
    "token",
  ]);
  await operator.expectServing("c-1");
  const policy = "kubectl get pdb c -o jsonpath={.spec.unhealthyPodEvictionPolicy}";
  expect(await operator.run(policy)).toBe("AlwaysAllow");

  await operator.changeSetting();
  const refused = await machine.run("KUBECONFIG=/root/kube/deployer sh /root/deploy/kubernetes/up.sh");
  expect([refused.code === 0, refused.stderr]).toEqual([
    false,
    expect.stringContaining('cannot create resource "pods/exec"'),
  ]);
  expect(await operator.starts()).toEqual([]);
  await operator.expectRollingRestart(pods);
  await operator.expectRenewal(pods.map((pod) => `${pod}.c-nodes`));

  await operator.run("carillon rollout add-region syd");
  expect((await operator.starts()).sort()).toEqual(["c-syd-0", "c-syd-1", "c-syd-2"]);
  await operator.run("sh deploy/kubernetes/cli.sh kv put syd/a 1 && carillon rollout up");
  expect(await operator.starts()).toEqual([]);

  // The pod keeps failing, as it does on a broken volume. Its successor must not start with the used invitation.
  const claim = "kubectl get pvc data-c-syd-1 -o jsonpath={.metadata.uid}";
  const before = await operator.run(claim);
  await operator.run(
    `chmod 0 /var/lib/sandboxes/${before}; kubectl delete pod c-syd-1; carillon rollout replace c-syd-1`,
  );
  expect(await operator.run(claim)).not.toBe(before);
  expect(await operator.run("VIA=c-syd-1 sh deploy/kubernetes/cli.sh kv get syd/a")).toBe("1");
  expect([...new Set(await operator.starts())]).toEqual(["c-syd-1"]);

  // With a plain probe, an unready pod may be one that a quorum needs.
  await operator.run(
    "sed -i 's|/readyz?[^\"]*|/readyz|' deploy/kubernetes/nodes.yaml; carillon rollout up c-0",
  );
  expect(await operator.run(policy)).toBe("");
}, 600_000);

unlessEngine(withKubernetes)(
  "Kubernetes: a team shares a deployment, and rebuilds its directory",
  async () => {
    await using machine = await Machine.make();
    machine.write("/usr/local/bin/kubectl", wrapper, 0o755);
    const operator = new Operator(machine, "kubernetes");
    await operator.run(startControlPlane);
    await operator.install("--name c --nodes one");
    await expectShareable(operator, "kubernetes", "--via c-0");
  },
  600_000,
);

withKubernetes(
  "Kubernetes: a region and the cluster are restored after their pods have started empty, and an old image is refused",
  async () => {
    await using machine = await Machine.make();
    machine.write("/usr/local/bin/kubectl", wrapper, 0o755);
    const operator = new Operator(machine, "kubernetes");
    await operator.run(startControlPlane);
    await expectRestorable(
      operator,
      ["c-fra-0", "c-sin-0"],
      (pod) => `kubectl delete pvc data-${pod} --wait=false; kubectl delete pod ${pod}`,
      { discards: true },
    );
    expect(
      await operator.run("carillon deploy kubernetes --image own:stable --force; ! carillon rollout up 2>&1"),
    ).toContain("the image own:stable: it is too old");
  },
  600_000,
);
