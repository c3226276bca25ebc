/** `deploy kubernetes` on a real kubelet. */
import { expect } from "bun:test";
import { Deployment, type Platform } from "./deployment.ts";
import { testMsMax, withEngine } from "./engine.ts";
import { expectNothingChanged, install, testScenarios } from "./scenarios.ts";

const nodes = ["carillon-0", "carillon-1", "carillon-2"] as const;

/** In whichever namespace the pod is. */
const ofPod = (pod: string, path: string): string =>
  `kubectl get pods --all-namespaces --field-selector metadata.name=${pod} --output 'jsonpath={.items[*]${path}}'`;
const ofContainer = (pod: string, path: string): string => ofPod(pod, `.status.containerStatuses[0]${path}`);

const kubernetes: Platform = {
  name: "kubernetes",
  nodes,
  urls: nodes.map((pod) => `https://${pod}.carillon-nodes:4100`),
  exec: (pod) => `kubectl exec ${pod} --container carillon --`,
  isHealthy: (pod) => `[ "$(${ofContainer(pod, ".ready")})" = true ]`,
  restarts: (pod) => ofContainer(pod, ".restartCount"),
  wasOutOfMemory: (pod) => `[ "$(${ofContainer(pod, ".lastState.terminated.reason")})" = OOMKilled ]`,
  lose: (pods) =>
    `kubectl delete pvc --wait=false ${pods.map((pod) => `data-${pod}`).join(" ")}
    kubectl delete pod ${pods.join(" ")}`,
};

testScenarios(kubernetes, {
  what: "the namespace and the size of the volumes",
  async make(deployment) {
    deployment.namespace = "prod";
    await deployment.run(`kubectl create namespace prod
      kubectl label namespace prod pod-security.kubernetes.io/enforce=restricted
      echo 'namespace: prod' >> kustomization.yaml`);
    deployment.edit("nodes.yaml", "storage: 10Gi", "storage: 20Gi");
  },
  async expectApplied(deployment) {
    const list = (kind: string, size: string): Promise<string> =>
      deployment.run(`kubectl get ${kind} --all-namespaces \\
        --output 'jsonpath={range .items[*]}{.metadata.namespace} {${size}.resources.requests.storage};{end}'`);
    expect(await list("pvc", ".spec")).toBe("prod 20Gi;".repeat(3));
    expect(await list("statefulsets", ".spec.volumeClaimTemplates[0].spec")).toBe("prod 20Gi;");
  },
});

withEngine("kubernetes: a rollout in the wrong namespace changes nothing", async () => {
  await using deployment = await Deployment.prepare(kubernetes);
  await install(deployment);
  const writer = await deployment.startWriter();
  await deployment.run(
    "kubectl create namespace other; kubectl config set-context --current --namespace other",
  );
  await expectNothingChanged(
    deployment,
    "kubectl get pods,pvc,statefulsets,services,secrets,configmaps,pdb --all-namespaces --output custom-columns=:metadata.uid",
  );
  await deployment.run("kubectl config set-context --current --namespace default; sh up.sh");
  await writer.finish();
  expect(writer.failures).toEqual([]);
}, testMsMax);

withEngine("kubernetes: a pod starts after the kubelet has applied fsGroup again", async () => {
  await using deployment = await Deployment.prepare(kubernetes);
  await install(deployment);
  const writer = await deployment.startWriter();
  const [pod] = nodes;
  const name = await deployment.run(`kubectl get pvc data-${pod} --output 'jsonpath={.spec.volumeName}'`);
  const volume = await deployment.run(`kubectl get pv ${name} --output 'jsonpath={.spec.local.path}'`);
  // The kubelet changes the files only if the volume's root does not match, and no other pod has it mounted.
  await deployment.run(
    `install -m 600 /dev/null ${volume}/witness; chmod 700 ${volume}; kubectl delete pod ${pod}`,
  );
  await deployment.becomesHealthy();
  expect(await deployment.run(`stat -c %a ${volume}/witness ${volume}/node.key`)).toBe("660\n600\n");
  expect(await deployment.atEach(kubernetes.restarts)).toEqual(["0", "0", "0"]);
  await writer.finish();
  expect(writer.failures).toEqual([]);
}, testMsMax);
