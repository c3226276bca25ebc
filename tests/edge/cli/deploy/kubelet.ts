/**
 * As much of a scheduler and a kubelet as the generated manifests need, below a real API server and its controllers.
 *
 *     kubelet.ts run                  runs the pods
 *     kubelet.ts exec ARGUMENT…       in place of `kubectl exec`, which needs the streams of a real kubelet
 */
import { execFileSync } from "node:child_process";
import { chownSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { elapse } from "../../../harness/until.ts";
import { enter, home, processOf, runOnce, type Sandbox, start, stop } from "./sandbox.ts";

interface Source {
  readonly name: string;
  readonly secretName?: string;
  readonly optional?: boolean;
  readonly items?: readonly { readonly key: string }[];
}
interface Volume {
  readonly name: string;
  readonly secret?: Source;
  readonly configMap?: Source;
  readonly projected?: { readonly sources: readonly Volume[] };
  readonly persistentVolumeClaim?: { readonly claimName: string };
}
interface Container {
  readonly command?: readonly string[];
  readonly env: readonly { name: string; value?: string; valueFrom?: { fieldRef: { fieldPath: string } } }[];
  readonly volumeMounts: readonly { name: string; mountPath: string; readOnly?: boolean }[];
}
interface Resource {
  readonly metadata: { readonly name: string; readonly uid: string; readonly deletionTimestamp?: string };
  readonly data?: Readonly<Record<string, string>>;
  readonly spec: {
    readonly nodeName?: string;
    readonly subdomain: string;
    readonly securityContext: { readonly runAsUser: number; readonly fsGroup: number };
    readonly volumes: readonly Volume[];
    readonly initContainers: readonly Container[];
    readonly containers: readonly Container[];
  };
}

async function api<T = Resource>(path: string, method = "GET", body?: unknown): Promise<T | null> {
  const response = await fetch(`https://127.0.0.1:6443/api/v1/namespaces/default/${path}`, {
    method,
    headers: {
      authorization: "Bearer admin",
      "content-type": method === "PATCH" ? "application/merge-patch+json" : "application/json",
    },
    body: body === undefined ? null : JSON.stringify(body),
    tls: { ca: readFileSync("/root/kube/server.crt", "utf8") },
  });
  return response.ok ? await response.json() as T : null;
}

/** Returns the volume's directory, or null while something that it needs is missing. */
async function mount({ metadata, spec }: Resource, volume: Volume): Promise<string | null> {
  const claimName = volume.persistentVolumeClaim?.claimName;
  const claim = claimName === undefined ? undefined : await api(`persistentvolumeclaims/${claimName}`);
  if (claim === null || claim?.metadata.deletionTimestamp !== undefined) return null;
  const directory = `${home}/${claim?.metadata.uid ?? `${metadata.uid}-${volume.name}`}`;
  const group = spec.securityContext.fsGroup;
  if (!existsSync(directory)) execFileSync("install", ["-d", "-m", "2775", "-g", String(group), directory]);
  for (const { secret, configMap } of volume.projected?.sources ?? [volume]) {
    const source = secret ?? configMap;
    if (source === undefined) continue;
    const found = await api(
      secret ? `secrets/${source.secretName ?? source.name}` : `configmaps/${source.name}`,
    );
    if (found === null && !source.optional) return null;
    for (const [key, value] of Object.entries(found?.data ?? {})) {
      if (source.items?.every((item) => item.key !== key)) continue;
      writeFileSync(`${directory}/${key}`, Buffer.from(value, secret ? "base64" : "utf8"), { mode: 0o640 });
      chownSync(`${directory}/${key}`, 0, group);
    }
  }
  return directory;
}

const numbers = new Map<string, number>();
/** By the uid of a pod. */
const [running, backOffs] = [new Set<string>(), new Map<string, number>()];
const backOffMs = 10_000;

async function reconcile(pod: Resource): Promise<unknown> {
  const { metadata: { name, uid, deletionTimestamp }, spec } = pod;
  if (deletionTimestamp !== undefined) {
    await stop(name);
    return api(`pods/${name}`, "DELETE", { gracePeriodSeconds: 0, preconditions: { uid } });
  }
  if (processOf(name) !== null) return;
  if (running.delete(uid)) {
    backOffs.set(uid, Date.now() + backOffMs);
    return report(name, { waiting: { reason: "CrashLoopBackOff" } });
  }
  if (Date.now() < (backOffs.get(uid) ?? 0)) return;
  const directories = new Map<string, string | null>();
  for (const volume of spec.volumes) directories.set(volume.name, await mount(pod, volume));
  if ([...directories.values()].includes(null)) return;
  if (spec.nodeName === undefined) {
    return api(`pods/${name}/binding`, "POST", {
      metadata: { name },
      target: { kind: "Node", name: "machine" },
    });
  }
  if (!numbers.has(name)) numbers.set(name, 10 + numbers.size);
  const fields: Record<string, string | undefined> = {
    "metadata.name": name,
    "spec.nodeName": spec.nodeName,
  };
  const sandboxOf = ({ command, env, volumeMounts }: Container): Sandbox => ({
    name,
    host: `${name}.${spec.subdomain}`,
    number: numbers.get(name)!,
    user: spec.securityContext.runAsUser,
    mounts: volumeMounts.map(({ name, mountPath, readOnly = false }) => ({
      from: directories.get(name)!,
      to: mountPath,
      isReadOnly: readOnly,
    })),
    env: Object.fromEntries(
      env.map((
        variable,
      ) => [variable.name, variable.value ?? fields[variable.valueFrom!.fieldRef.fieldPath] ?? ""]),
    ),
    command,
  });
  if (!spec.initContainers.every((container) => runOnce(sandboxOf(container)))) return;
  start(sandboxOf(spec.containers[0]!));
  running.add(uid);
  return report(name, { running: {} });
}

function report(name: string, state: object): Promise<unknown> {
  const container = {
    name: "carillon",
    image: "",
    imageID: "",
    ready: "running" in state,
    restartCount: 0,
    state,
  };
  return api(`pods/${name}/status`, "PATCH", {
    status: { phase: "Running", containerStatuses: [container] },
  });
}

const [verb, ...args] = process.argv.slice(2);
if (verb === "exec") {
  const input = args.includes("--stdin") ? "inherit" : "ignore";
  process.exit(enter(args[0]!, args.slice(args.indexOf("--") + 1), [input, "inherit", "inherit"]));
}
mkdirSync(home, { recursive: true });
for (;; await elapse(200, "the kubelet polls")) {
  for (const pod of (await api<{ items: Resource[] }>("pods"))?.items ?? []) await reconcile(pod);
}
