/** Evictions, fsGroup and a lost volume, on a real API server and kubelet. */
import { expect } from "bun:test";
import { Engine, releaseImage, testMsMax, withEngine } from "./engine.ts";
import { Writer } from "./writer.ts";

const directory = "deploy/kubernetes";
const podOf = (number: number): string => `carillon-${number}`;
const inPod = (pod: string, command: string): string =>
  `kubectl exec ${pod} -c carillon -- sh -c 'CARILLON_TOKEN=$(cat /run/secrets/carillon/token) ${command}'`;

/** Returns the writer of a new cluster. */
async function install(engine: Engine, count: number): Promise<Writer> {
  const numbers = Array.from({ length: count }, (_, number) => number);
  await engine.buildReleaseImage();
  // All pods must fit on one small machine.
  await engine.run(`carillon deploy kubernetes --image ${releaseImage} --nodes ${numbers.join()}
    sed -i 's/cpu: 500m/cpu: 100m/' ${directory}/nodes.yaml
    sh ${directory}/up.sh`);
  const urls = numbers.map((number) => `https://${podOf(number)}.carillon-nodes:4100`);
  return await Writer.start(engine, { directory, urls, namespace: "default" });
}

function untilHealthy(engine: Engine, count: number): Promise<string> {
  return engine.until(`[ "$(kubectl get pdb carillon -o jsonpath={.status.currentHealthy})" = ${count} ]`);
}

/** Asks for all evictions at once, without a retry, and returns those that are granted. */
async function evict(engine: Engine, ...pods: readonly string[]): Promise<string[]> {
  const granted = await Promise.all(pods.map(async (name) => {
    const body = JSON.stringify({ apiVersion: "policy/v1", kind: "Eviction", metadata: { name } });
    const { code, stderr } = await engine.attempt(
      `echo '${body}' | kubectl create --raw /api/v1/namespaces/default/pods/${name}/eviction -f -`,
    );
    if (code !== 0) expect(stderr).toContain("disruption budget");
    return code === 0 ? [name] : [];
  }));
  return granted.flat();
}

withEngine("Kubernetes evicts what may stop, and nothing that a quorum needs", async () => {
  await using engine = await Engine.start("kubernetes");
  const writer = await install(engine, 5);
  const all = [0, 1, 2, 3, 4].map(podOf);
  const drain = (words: string): string => `(cd ${directory}; carillon rollout run -- nodes drain ${words})`;
  await untilHealthy(engine, 5);

  // Two pods of a machine. On a cordoned machine, their successors stay pending.
  await engine.run(`kubectl cordon box; ${drain("carillon-0 carillon-1 --wait 3m")}`);
  expect(await evict(engine, ...all)).toEqual(["carillon-0", "carillon-1"]);
  await engine.until(`[ "$(kubectl get pods --field-selector status.phase=Pending -o name | wc -l)" = 2 ]`);
  await writer.progresses();
  await engine.run(`kubectl uncordon box; ${drain("carillon-0 carillon-1 --undo")}`);
  await untilHealthy(engine, 5);

  // Without a drain, one of five simultaneous evictions is granted.
  await engine.run("kubectl cordon box");
  const first = await evict(engine, ...all);
  expect(first).toHaveLength(1);
  await engine.until(`[ "$(kubectl get pod ${first} -o jsonpath={.status.phase})" = Pending ]`);

  // While that pod is away, the groups can spare one more, but not two.
  const [second, third] = all.filter((pod) => pod !== first[0]) as [string, string];
  await engine.run(drain(`${second} --wait 3m`));
  expect((await engine.attempt(drain(`${third} --wait 20s`))).code).not.toBe(0);
  expect(await evict(engine, ...all.filter((pod) => pod !== first[0]))).toEqual([second]);
  await engine.until(`[ "$(kubectl get pod ${second} -o jsonpath={.status.phase})" = Pending ]`);
  await writer.progresses();

  await engine.run(`kubectl uncordon box; ${drain(`${second} ${third} --undo`)}`);
  await untilHealthy(engine, 5);
  await writer.finish();

  // The last replica stays, although its node is not ready.
  await engine.run(`kubectl cordon box; kubectl delete pod ${all.slice(1).join(" ")}; sleep 30`);
  expect(await evict(engine, podOf(0))).toEqual([]);
}, testMsMax);

withEngine(
  "a pod returns after fsGroup was applied again, and an added one after it lost its volume",
  async () => {
    await using engine = await Engine.start("kubernetes");
    const writer = await install(engine, 3);
    const volume = "/var/lib/carillon";

    // A root with another mode makes the kubelet apply fsGroup to the next pod.
    await engine.run(`volume=$(kubectl get pvc data-carillon-0 -o jsonpath={.spec.volumeName})
    chmod g-s "$(kubectl get pv $volume -o jsonpath={.spec.local.path})"
    kubectl delete pod carillon-0`);
    await engine.until("kubectl wait --for=condition=Ready pod/carillon-0");
    expect(await engine.run(inPod("carillon-0", `stat -c %A ${volume} ${volume}/node.key ${volume}/data`)))
      .toMatch(/^drwxrws.*\n-rw-------\ndrwx--[-S]---\n$/);

    // A container that restarts in its pod runs no init container.
    await engine.run(inPod("carillon-1", `chmod -R g+rwX ${volume}/node.key ${volume}/data; kill 1`));
    await engine.until(
      `[ $(kubectl get pod carillon-1 -o jsonpath='{.status.containerStatuses[0].restartCount}') = 1 ]
    ${inPod("carillon-1", "carillon kv put key value")}`,
    );

    await engine.run(`cd ${directory}; sh up.sh --add carillon-3
    kubectl delete pvc data-carillon-3 --wait=false; kubectl delete pod carillon-3`);
    const advice = await engine.until(
      `kubectl logs carillon-3 -c carillon | sed -n 's/^ *try: //p' | grep .`,
    );
    expect(advice).toBe("carillon rollout replace carillon-3\n");
    await engine.run(`cd ${directory}; ${advice}`);
    await untilHealthy(engine, 4);
    await writer.finish();
  },
  testMsMax,
);
