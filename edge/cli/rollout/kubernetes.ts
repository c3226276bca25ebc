/**
 * Kubernetes, through kubectl. The StatefulSets update a pod only when it is deleted, so applying the manifests restarts
 * nothing. An annotation records the files from which a pod was made.
 */
import { fromBase64, toBase64 } from "../../../services/memory/text.ts";
import { refuse } from "../../config/read.ts";
import type { Ran } from "../../runtime/subprocess.ts";
import { joinPath, readBytes } from "../../runtime/system.ts";
import { hashOf } from "../../security/credentials/secret.ts";
import {
  configFile,
  invitationOf,
  kustomizationFile,
  secretPaths,
  secretsDirectory,
} from "../deploy/files.ts";
import { tlsDirectory, tokenFile } from "../deploy/kubernetes.ts";
import { withImage } from "../deploy/kustomization.ts";
import { setOf, setsOf } from "../deploy/kubernetes_regions.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { certificateTransfer } from "./certificate_transfer.ts";
import { clusterIdIn, withoutClusterId } from "./cluster_id_line.ts";
import type { Driver } from "./driver.ts";
import {
  type Budget,
  evictsUnready,
  hasEvictionProbe,
  policyField,
  withoutPolicy,
} from "./kubernetes_budget.ts";
import { containerOf, type Event, outOfMemory, type Pod, whyNotRunning } from "./kubernetes_pods.ts";
import { type ClaimingSet, get, type Kubectl, resizingOf, sizeWarnings } from "./kubernetes_volumes.ts";
import { filesIn, inContainer, readScript, receiptName, receiptScript } from "./node_files.ts";
import { documentIn } from "./survey.ts";
import { bytesOf, textOf } from "./versions.ts";
import { commandMs, jsonOf, logIn, outputOf, quote, type Workspace } from "./workspace.ts";

interface Metadata {
  readonly name: string;
  readonly namespace?: string;
  readonly annotations?: Readonly<Record<string, string>>;
  readonly generation?: number;
  readonly deletionTimestamp?: string;
}

interface Manifest {
  readonly kind: string;
  readonly data?: Readonly<Record<string, string>>;
  readonly metadata: Metadata;
  readonly spec?: ClaimingSet["spec"] & Budget["spec"] & {
    readonly updateStrategy?: { readonly type?: string };
    readonly template?: {
      readonly metadata: Partial<Metadata>;
      readonly spec?: Readonly<Record<string, unknown>> & {
        readonly containers?: readonly Readonly<Record<string, unknown>>[];
      };
    };
  };
}

const annotation = "carillon/files";
/** Well above a pod's grace period. Only a pod on a lost machine takes longer. */
const deleteSeconds = 120;
/** kubectl 1.23 has added `wait --for=jsonpath`. */
const kubectlMinorMin = 23;

export function kubernetesDriver(workspace: Workspace): Driver {
  const { label, shipsCertificates } = workspace.plan;
  const clusterId = async (): Promise<string | undefined> =>
    clusterIdIn(await workspace.read(configFile) ?? "");
  /** By `cluster.id`, which a rollout adds to the configuration while it runs. */
  const renderings = new Map<string | undefined, Promise<readonly Manifest[]>>();
  const manifests = async (): Promise<readonly Manifest[]> => {
    const id = await clusterId();
    if (!renderings.has(id)) renderings.set(id, render(workspace));
    return renderings.get(id)!;
  };
  let namespace: string | undefined;
  let appliedId: string | undefined;
  /** Pods that `prepare` has just created from the present files. */
  let fresh = new Set<string>();

  /** kustomization.yaml may name a namespace, which then applies to every command. */
  const command = async (...words: readonly string[]): Promise<string[]> => {
    const all = await manifests();
    ({ namespace } = (all.find(isSet) ?? all[0]!).metadata);
    return ["kubectl", ...namespace === undefined ? [] : [`--namespace=${namespace}`], ...words];
  };
  const kubectl: Kubectl = async (...words) => workspace.run(await command(...words));
  const tryApply = async (items: readonly object[], ...flags: string[]): Promise<Ran> =>
    workspace.run(await command("apply", "--filename=-", "--output=json", ...flags), {
      input: JSON.stringify({ apiVersion: "v1", kind: "List", items }),
    });
  const apply = async (action: string, items: readonly object[], ...flags: string[]): Promise<string> =>
    outputOf(action, await tryApply(items, ...flags));
  const inPod = ({ name }: DeployNode, script: string, hasInput: boolean): Promise<string[]> =>
    command("exec", name, "--container=carillon", ...hasInput ? ["--stdin"] : [], "--", "sh", "-c", script);

  async function podOf({ name }: DeployNode): Promise<Pod | null> {
    const action = `get the pod ${name}`;
    const text = await workspace.must(
      action,
      await command("get", "pod", name, "--ignore-not-found", "--output=json"),
    );
    return text.trim() === "" ? null : jsonOf<Pod>(action, text);
  }

  async function exists(kind: string, name: string): Promise<boolean> {
    const words = await command("get", kind, name, "--ignore-not-found", "--output=name");
    return (await workspace.must(`get the ${kind} ${name}`, words)).trim() !== "";
  }

  /** The template names the image and the configuration. That name changes with `cluster.id`, so the content stands in for it. */
  async function digestOf({ spec }: Manifest, config?: Uint8Array): Promise<string> {
    let template = JSON.stringify(spec?.template);
    for (const { metadata: { name }, data } of await manifests()) {
      if (data?.[configFile] === undefined) continue;
      const content = JSON.stringify({
        ...data,
        [configFile]: withoutClusterId(config ? textOf(config) : data[configFile]),
      });
      template = template.replaceAll(JSON.stringify(name), () => content);
    }
    return hashOf(JSON.stringify([template, await workspace.digestOf([])]));
  }

  async function isMadeFromFiles(node: DeployNode, pod: Pod | null, config?: Uint8Array): Promise<boolean> {
    const set = (await manifests()).find((one) => isSet(one) && one.metadata.name === setOf(node, label));
    if (set === undefined) {
      refuse(`nodes.yaml: it has no StatefulSet for ${node.name}; ${regenerate(workspace)}`);
    }
    return await digestOf(set, config) === pod?.metadata.annotations?.[annotation];
  }

  /** The sets of added regions whose pods could not start yet. `wanted` are members, or have just been invited. */
  async function uninvitedSets(wanted: readonly DeployNode[]): Promise<string[]> {
    const invitations = await workspace.present(names().map(invitationOf));
    const canStart = ({ name, isInvited }: DeployNode): boolean =>
      !isInvited || invitations.includes(invitationOf(name)) || wanted.some((node) => node.name === name);
    return setsOf(workspace.plan).filter(({ nodes }) => !nodes.some(canStart)).map(({ name }) => name);
  }

  async function annotated(manifest: Manifest): Promise<Manifest> {
    if (!isSet(manifest)) return manifest;
    const { template, updateStrategy } = manifest.spec!;
    if (updateStrategy?.type !== "OnDelete") {
      refuse(
        `nodes.yaml: the StatefulSet ${manifest.metadata.name} would restart its pods without a check of their quorums; ${
          regenerate(workspace)
        }`,
      );
    }
    const annotations = { ...template!.metadata.annotations, [annotation]: await digestOf(manifest) };
    return {
      ...manifest,
      spec: { ...manifest.spec, template: { ...template, metadata: { ...template!.metadata, annotations } } },
    };
  }

  /** The pods, and the StatefulSets in the files, that have another readiness probe than the generated one. */
  async function otherwiseProbed(): Promise<string[]> {
    const sets = (await manifests()).filter((one) =>
      isSet(one) && !hasEvictionProbe(one.spec?.template?.spec)
    );
    if (sets.length > 0) return sets.map(({ metadata }) => metadata.name);
    const pods = await Promise.all(workspace.plan.nodes.map(podOf));
    return names().filter((_, at) => pods[at] !== null && !hasEvictionProbe(pods[at]!.spec));
  }

  async function hasPolicy({ metadata }: Manifest): Promise<boolean> {
    return evictsUnready(await get<Budget>(kubectl, "poddisruptionbudget", metadata.name));
  }

  /** A budget keeps its policy only while that is safe, and gets it from `finish`. */
  async function prepared(manifest: Manifest): Promise<Manifest> {
    if (!evictsUnready(manifest)) return await annotated(manifest);
    const keeps = await hasPolicy(manifest) && (await otherwiseProbed()).length === 0;
    return keeps ? manifest : withoutPolicy(manifest);
  }

  /** Only the listed files leave this machine: not the CA's key, the clients' tokens or the key of the backups. */
  async function secretOf(suffix: string, paths: readonly string[]): Promise<object> {
    const entries = (await workspace.present(paths)).map(async (path) => [
      path.slice(path.lastIndexOf("/") + 1),
      toBase64(await readBytes(joinPath(workspace.directory, path))),
    ]);
    const data = Object.fromEntries(await Promise.all(entries));
    return { apiVersion: "v1", kind: "Secret", metadata: { name: `${label}-${suffix}` }, data };
  }

  /** The output is secret, so no error repeats it. */
  async function dataOf(suffix: string): Promise<Readonly<Record<string, string>>> {
    const words = await command(
      "get",
      "secret",
      `${label}-${suffix}`,
      "--ignore-not-found",
      "--output=jsonpath={.data}",
    );
    const text = await workspace.must(`get the secret ${label}-${suffix}`, words);
    return documentIn({ code: 0, stdout: text, stderr: "" }) as Record<string, string> | null ?? {};
  }

  const names = (): string[] => workspace.plan.nodes.map(({ name }) => name);

  /** No Secret if the directory has no certificates, as with cert-manager. With only some, a pod could not start again. */
  async function certificates(): Promise<object[]> {
    const pairs = names().flatMap((
      name,
    ) => [`${secretPaths.tls}/${name}.crt`, `${secretPaths.tls}/${name}.key`]);
    if (!shipsCertificates || (await workspace.present(pairs)).length === 0) return [];
    await workspace.require("apply the certificates", [secretPaths.ca, ...pairs]);
    return [await secretOf("certificates", [secretPaths.ca, ...pairs])];
  }

  async function deletePod({ name }: DeployNode): Promise<void> {
    await workspace.must(
      `delete the pod ${name} (if its machine is lost for good, run kubectl delete node MACHINE first)`,
      await command("delete", "pod", name, "--ignore-not-found", `--timeout=${deleteSeconds}s`),
      { limitMs: (deleteSeconds + 30) * 1_000 },
    );
  }

  async function deleteClaim({ name }: DeployNode): Promise<void> {
    const words = await command("delete", "pvc", `data-${name}`, "--ignore-not-found", "--wait=false");
    await workspace.must(`delete the volume of ${name}`, words);
  }

  const driver: Driver = {
    async stateOf(node) {
      const pod = await podOf(node);
      if (pod === null) return "absent";
      return containerOf(pod)?.state?.running && pod.metadata.deletionTimestamp === undefined
        ? "running"
        : "stopped";
    },
    async location() {
      // Each lasts as long as its namespace, and a role may be allowed to read only some.
      const objects = ["configmap/kube-root-ca.crt", "serviceaccount/default", `secret/${label}-secrets`];
      const [system, ...uids] = await Promise.all(["namespace/kube-system", ...objects].map(async (one) => {
        const ran = await kubectl("get", one, "--output=jsonpath={.metadata.uid}").catch(() => null);
        return ran?.code === 0 ? ran.stdout.trim() : "";
      }));
      // The first outlasts the namespace, which a script may delete to start over.
      const ids = [system && `${system}/${namespace ?? "default"}`, ...uids].filter((id) => id) as string[];
      const context = (await workspace.run(["kubectl", "config", "current-context"])).stdout.trim();
      return {
        description: `in the namespace ${namespace ?? "default"}${context && ` of the context ${context}`}`,
        ids,
        isSingle: true,
      };
    },
    async whyDown(node) {
      const pod = await podOf(node);
      const about = pod === null ? `name=${setOf(node, label)}` : `uid=${pod.metadata.uid}`;
      return await whyNotRunning(pod, async () => {
        const ran = await kubectl(
          "get",
          "events",
          `--field-selector=type=Warning,involvedObject.${about}`,
          "--output=json",
        );
        return ran.code === 0
          ? jsonOf<{ readonly items?: Event[] }>("get the events", ran.stdout).items ?? []
          : [];
      });
    },
    async warnings() {
      const sets = (await manifests()).filter(isSet);
      return (await Promise.all(sets.map((set) => sizeWarnings(kubectl, set)))).flat();
    },
    async mayHaveData(node) {
      if (!await exists("pvc", `data-${node.name}`)) return false;
      const secrets = await dataOf("secrets");
      if (`${node.name}.key` in secrets || `${node.name}.invitation` in secrets) return true;
      // With nothing to write, this container fails only on a volume that has never had a node.
      const key = (await podOf(node))?.status?.initContainerStatuses?.find(({ name }) => name === "key");
      return (key?.state?.terminated ?? key?.lastState?.terminated)?.exitCode !== 1;
    },
    isCurrent: async (node, config) => await isMadeFromFiles(node, await podOf(node), config),
    async filesOf(node) {
      const pod = await podOf(node);
      const files = containerOf(pod)?.state?.running
        ? filesIn(
          node,
          await workspace.run(await inPod(node, readScript(node, inContainer(tlsDirectory)), false)),
        )
        : new Map<string, Uint8Array>();
      // A pod's copy of a Secret lags behind, and that of a pod that is down cannot be read.
      const [keys, shared] = await Promise.all([dataOf("secrets"), dataOf("files")]);
      if (keys["token"] !== undefined) files.set(secretPaths.token, fromBase64(keys["token"])!);
      for (const [name, text] of Object.entries(shared)) {
        files.set(`${secretPaths.node}/${name}`, fromBase64(text)!);
      }
      // Without a receipt, only the pod knows its image.
      const image = pod?.spec?.containers.find(({ name }) => name === "carillon")?.image;
      if (files.has(configFile) && !files.has(receiptName) && image !== undefined) {
        files.set(
          kustomizationFile,
          bytesOf(withImage(await workspace.read(kustomizationFile) ?? "", image)),
        );
      }
      return files;
    },
    async saveReceipt(node, text) {
      const { script, input } = receiptScript(text);
      await workspace.must(`record the files of ${node.name}`, await inPod(node, script, true), { input });
    },
    async crashOf(node) {
      const pod = await podOf(node);
      const { state, lastState } = containerOf(pod) ?? {};
      if (state?.terminated || state?.waiting?.reason === "CrashLoopBackOff") {
        // Its log does not show that.
        if ((state.terminated ?? lastState?.terminated)?.reason === "OOMKilled") return outOfMemory;
        return logIn(
          await workspace.run(await command("logs", node.name, "--container=carillon", "--tail=20")),
        );
      }
      const stuck = [state, ...pod?.status?.initContainerStatuses?.map((one) => one.state) ?? []]
        .find((one) => /Image|Container\w*Error/.test(one?.waiting?.reason ?? ""))?.waiting;
      return stuck === undefined ? null : stuck.message ?? stuck.reason!;
    },
    check: ([first]) => workspace.requireSecrets(`install ${first!.name}`),
    async prepare(nodes) {
      await workspace.require("apply the secrets", [secretPaths.token]);
      await checkKubectl(workspace);
      const waiting = await uninvitedSets(nodes);
      const wanted = (await manifests()).filter((one) => !isSet(one) || !waiting.includes(one.metadata.name));
      const sized = await Promise.all(wanted.map(async (one) => resizingOf(kubectl, await prepared(one))));
      const pods = await Promise.all(nodes.map(podOf));
      // Running pods get changed secrets, so the manifests must be known to be valid.
      await apply("apply the manifests", sized.map(({ before }) => before), "--dry-run=server");
      await apply("apply the secrets", [
        await secretOf("secrets", [
          secretPaths.token,
          ...workspace.plan.nodes.map(({ name, isInvited }) =>
            isInvited ? invitationOf(name) : `${secretsDirectory}/${name}.key`
          ),
        ]),
        await secretOf("files", (await workspace.nodeSecrets()).map((name) => `${secretPaths.node}/${name}`)),
        ...await certificates(),
      ]);
      for (const { grow } of sized) await grow();
      const [action, all] = ["apply the manifests", sized.map(({ after }) => after)];
      const { items } = jsonOf<{ readonly items: readonly Manifest[] }>(action, await apply(action, all));
      // Until the controller has seen the new template, it would recreate a deleted pod from the old one.
      for (const { metadata: { name, generation } } of items.filter(isSet)) {
        const condition = `--for=jsonpath={.status.observedGeneration}=${generation}`;
        await workspace.must(
          `wait for the controller of the StatefulSet ${name}`,
          await command("wait", `statefulset/${name}`, condition, "--timeout=45s"),
        );
      }
      fresh = new Set(nodes.filter((_, index) => pods[index] === null).map(({ name }) => name));
      appliedId = await clusterId();
    },
    async finish() {
      const budget = (await manifests()).find(evictsUnready);
      if (budget === undefined || await hasPolicy(budget)) return null;
      const warning = (why: string): string =>
        `Kubernetes may refuse to evict drained pods, because ${why}. Until then, use kubectl delete pod on pods that may stop`;
      const others = await otherwiseProbed();
      if (others.length > 0) {
        return warning(`that needs the generated readiness probe in ${others.join(", ")}`);
      }
      const ran = await tryApply([budget]);
      // Kubernetes 1.26 drops the field, and earlier versions refuse it.
      const isUnknown = ran.stderr.includes("unknown field") && ran.stderr.includes(policyField);
      if (!isUnknown) outputOf("apply the disruption budget", ran);
      return await hasPolicy(budget) ? null : warning(`${policyField} needs version 1.27`);
    },
    async sendClusterId(nodes, id) {
      if (appliedId === id) return;
      // Other changes of the directory wait for their own rollout.
      if ((await Promise.all(nodes.map((node) => driver.isCurrent(node)))).every(Boolean)) {
        await driver.prepare!(nodes);
      }
    },
    install: () => Promise.resolve(),
    async restart(node) {
      if (fresh.delete(node.name)) {
        const pod = await podOf(node);
        if (pod === null || await isMadeFromFiles(node, pod)) return;
      }
      await deletePod(node);
    },
    async sendCertificate(node) {
      await apply("apply the certificates", await certificates());
      const { script, input } = await certificateTransfer(workspace, node, tlsDirectory);
      await workspace.must(`send ${node.name} its certificate`, await inPod(node, script, true), { input });
    },
    async exec(node, script, { isAttached = false, stream } = {}) {
      const withToken = `export CARILLON_TOKEN="$(cat ${tokenFile})"\n${script}`;
      return workspace.run(await inPod(node, withToken, isAttached || stream !== undefined), {
        isAttached,
        stream,
        limitMs: commandMs,
      });
    },
    async retire(node) {
      // The next pod starts immediately. Without its key or the used invitation, it leaves its volume empty until `prepare`.
      const data = { [`${node.name}.invitation`]: null, [`${node.name}.key`]: null };
      const patch = `--patch=${JSON.stringify({ data })}`;
      if (await exists("secret", `${label}-secrets`)) {
        await workspace.must(
          `retire ${node.name}`,
          await command("patch", "secret", `${label}-secrets`, "--type=merge", patch),
        );
      }
      // The claim goes when its pod has gone, and the StatefulSet then creates both anew.
      await deleteClaim(node);
      await deletePod(node);
    },
    discard: deleteClaim,
    async versionOf(node, image) {
      const set = (await manifests()).find((one) => isSet(one) && one.metadata.name === setOf(node, label));
      // A private registry and a restricted namespace need the settings of the nodes' pods.
      const { containers, imagePullSecrets, serviceAccountName, securityContext, nodeSelector, tolerations } =
        set?.spec?.template?.spec ?? {};
      const own = containers?.find(({ name }) => name === "carillon");
      const name = `${label}-version`;
      const container = {
        name,
        image,
        command: ["carillon", "--version"],
        securityContext: own?.securityContext,
        // A ResourceQuota needs them, and may have no room for another node.
        resources: { requests: { cpu: "100m", memory: "128Mi" }, limits: { cpu: "500m", memory: "128Mi" } },
      };
      const spec = {
        containers: [container],
        automountServiceAccountToken: false,
        imagePullSecrets,
        serviceAccountName,
        securityContext,
        nodeSelector,
        tolerations,
      };
      const flags = [
        "--rm",
        "--attach",
        "--quiet",
        "--restart=Never",
        `--overrides=${JSON.stringify({ apiVersion: "v1", spec })}`,
      ];
      // An interrupted rollout may have left it.
      await workspace.run(await command("delete", "pod", name, "--ignore-not-found"));
      const ran = await workspace.run(await command("run", name, `--image=${image}`, ...flags), {
        limitMs: commandMs,
      });
      return ran.code === 0 ? ran.stdout : null;
    },
    logOf: ({ name }) =>
      `kubectl logs ${name} --all-containers${namespace ? ` --namespace=${namespace}` : ""}`,
  };
  return driver;
}

function regenerate({ directory }: Workspace): string {
  return `try: carillon deploy kubernetes --out ${quote(directory)} --force`;
}

function isSet({ kind }: Manifest): boolean {
  return kind === "StatefulSet";
}

async function checkKubectl(workspace: Workspace): Promise<void> {
  const { stdout } = await workspace.run(["kubectl", "version", "--client", "--output=json"]);
  const minor = Number(/"gitVersion": *"v1\.(\d+)/.exec(stdout)?.[1] ?? kubectlMinorMin);
  if (minor >= kubectlMinorMin) return;
  refuse(
    `kubectl 1.${minor}: rollouts need 1.${kubectlMinorMin} or later; install the version of your cluster`,
  );
}

/** The objects of kustomization.yaml. */
async function render(workspace: Workspace): Promise<Manifest[]> {
  const action = "read the manifests";
  const flags = ["--kustomize=.", "--dry-run=client", "--validate=false", "--output=json"];
  const ran = await workspace.run(["kubectl", "create", ...flags]);
  if (ran.code !== 0) await checkKubectl(workspace);
  const text = outputOf(action, ran);
  // kubectl prints one indented object after the other.
  return text.trim().split(/(?<=^\})\n/m).map((one) => jsonOf<Manifest>(action, one));
}
