/** How the drivers apply an operator's own files, and what they report. The platforms' tools are replaced by their responses. */
import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { kubernetes } from "../../../../edge/cli/deploy/kubernetes.ts";
import type { Plan } from "../../../../edge/cli/deploy/platform.ts";
import { refuseLeftData } from "../../../../edge/cli/rollout/cluster_id.ts";
import { drivers } from "../../../../edge/cli/rollout/drivers.ts";
import { type Pod, whyNotRunning } from "../../../../edge/cli/rollout/kubernetes_pods.ts";
import { type Kubectl, resizingOf, sizeWarnings } from "../../../../edge/cli/rollout/kubernetes_volumes.ts";
import { checkRemoved, locationIn } from "../../../../edge/cli/rollout/location.ts";
import { dockerOptionsIn, withoutServices } from "../../../../edge/cli/deploy/own_files.ts";
import type { Records } from "../../../../edge/cli/rollout/rollout.ts";
import { sight, troubleOf } from "../../../../edge/cli/rollout/survey.ts";
import { versionsIn } from "../../../../edge/cli/rollout/versions.ts";
import { Workspace } from "../../../../edge/cli/rollout/workspace.ts";
import type { Ran, RunOptions } from "../../../../edge/runtime/subprocess.ts";
import { newFolder } from "../deploy/kit.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const node = { name: "n1", link: "localhost:4101", http: "http://localhost:4100" };
const plan = { label: "c", nodes: [node], regions: [], listen: null } as unknown as Plan;

/** `respond` gets each command as a line, and returns its output, or null or an error to fail. */
function workspaceWith(respond: (line: string, options?: RunOptions) => unknown) {
  const lines: string[] = [];
  const workspace = new class extends Workspace {
    override run(command: readonly string[], options?: RunOptions): Promise<Ran> {
      lines.push(command.join(" "));
      return Promise.resolve(ranWith(respond(lines.at(-1)!, options)));
    }
  }(mkdtempSync(join(root, "in-")), plan);
  const write = (name: string, text: string): void => {
    mkdirSync(dirname(join(workspace.directory, name)), { recursive: true });
    writeFileSync(join(workspace.directory, name), text);
  };
  return { workspace, lines, write };
}

function ranWith(output: unknown = ""): Ran {
  if (output instanceof Error) return { code: 1, stdout: "", stderr: output.message };
  if (output === null) return { code: 1, stdout: "", stderr: "refused" };
  return { code: 0, stdout: typeof output === "string" ? output : JSON.stringify(output), stderr: "" };
}

test.each([
  ["compose", "compose.override.yaml"],
  ["docker", "docker-run.options"],
  ["systemd", "carillon@.service.d/20-mine.conf"],
])("%s: a node is outdated after a change of %s, which colleagues can fetch", async (platform, name) => {
  let started = "";
  const { workspace, write } = workspaceWith((line, options) => {
    started = /echo (\w{32}) >/.exec(line)?.[1] ??
      (line.includes("cat > ") ? String(options?.input) : started);
    return line.includes("own:") ? `${started} own::` : line.includes("started 2>") ? started : "";
  });
  await drivers[platform]!(workspace).restart(node);
  expect(await drivers[platform]!(workspace).isCurrent(node)).toBe(true);
  write(name, "# mine\n");
  expect(await drivers[platform]!(workspace).isCurrent(node)).toBe(false);
  expect([...(await versionsIn(workspace)).keys()]).toEqual([name]);
});

test("the options of docker run follow ours, as people write them", async () => {
  const { workspace, lines, write } = workspaceWith(() => "");
  write("docker-run.options", '\uFEFF# ours\r\n  --cpus 2 # half\r\n--env="A=b #c"\r\n\r\n--init');
  await drivers["docker"]!(workspace).restart(node);
  expect(lines.find((line) => line.includes("--detach"))).toEndWith(
    " --cpus=2 --env=A=b #c --init carillon-node",
  );
  expect(() => dockerOptionsIn("--init\ncpus=2")).toThrow("line 2");
  expect(() => dockerOptionsIn("-v /srv:/var/lib/carillon")).toThrow("create the volume there");
});

test("an override stays valid without a removed service", () => {
  const text = "services:\n    n1:\n        cpus: 1\n    'n2': { cpus: 2 }\n";
  expect([["n1"], ["n1", "n2"]].map((names) => Bun.YAML.parse(withoutServices(text, names)))).toEqual([
    { services: { n2: { cpus: 2 } } },
    { services: {} },
  ]);
});

/** Its node has the volume c_n1, and its files mount `source`. */
function composeWith(source: () => string, hasContainer: boolean) {
  const target = "/var/lib/carillon";
  return workspaceWith((line, options) => {
    if (line.includes("compose config")) {
      return { name: "c", services: { n1: { volumes: [{ type: "bind", source: source(), target }] } } };
    }
    if (line.includes("compose ps")) return hasContainer ? "running c-n1-1" : "";
    if (line.includes("inspect")) return [{ Type: "volume", Name: "c_n1", Destination: target }];
    return line === "pwd -P" ? options!.directory : line.includes("volume ls") ? "c_n1\n" : "";
  });
}

test("Compose starts no node on other storage, unless its data was moved there", async () => {
  const refusal = "its data is in volume c_n1, but the files now give it /srv/n1";
  const { workspace, lines } = composeWith(() => "/srv/n1", true);
  await expect(drivers["compose"]!(workspace).check!([node])).rejects.toThrow(refusal);
  await expect(drivers["compose"]!(workspace).restart(node)).rejects.toThrow(refusal);
  expect(lines.filter((line) => !/ (ps|config|inspect) /.test(line))).toEqual([]);

  const removed = drivers["compose"]!(composeWith(() => "/srv/n1", false).workspace);
  await expect(removed.checkStorage!(node, "volume c_n1", false)).rejects.toThrow(refusal);
  await removed.checkStorage!(node, "volume c_n1", true);
  await removed.checkStorage!(node, "volume deleted", false);
});

test("a new cluster names the storage that still has data", async () => {
  const driver = drivers["compose"]!(composeWith(() => "/srv/n1", false).workspace);
  await expect(refuseLeftData(driver, plan as unknown as Records)).rejects.toThrow("data on n1 (/srv/n1)");
});

test("Compose names the operator's services that have no container", async () => {
  const { workspace } = workspaceWith((line) =>
    line.includes("compose config")
      ? { name: "c", services: { n1: {}, side: {}, job: {} } }
      : line.endsWith(" job")
      ? "exited c-job-1"
      : ""
  );
  expect(await drivers["compose"]!(workspace).warnings!()).toEqual([
    expect.stringMatching(/ up --detach --no-deps side$/),
  ]);
});

test("invalid Compose files get their own advice, unlike an engine that is down", async () => {
  const stateIf = (works: RegExp) =>
    drivers["compose"]!(workspaceWith((line) => works.test(line) ? {} : null).workspace).stateOf(node);
  await expect(stateIf(/version/)).rejects.toThrow(/refused. Compose cannot load its files.*config --quiet/);
  await expect(stateIf(/version|config/)).rejects.toThrow(/refused$/);
});

test("a temporary copy of a Compose directory mounts the original's folders", async () => {
  const { workspace, write } = composeWith((): string => `${workspace.directory}/disks/n1`, true);
  write("compose.override.yaml", "");
  await drivers["compose"]!(workspace).mountFrom!("/original");
  expect(readFileSync(join(workspace.directory, "compose.yaml"), "utf8")).toContain('"/original/disks/n1"');
  expect(existsSync(join(workspace.directory, "compose.override.yaml"))).toBe(false);
});

const claim = (storage: string) => ({
  metadata: { name: "data" },
  spec: { resources: { requests: { storage } } },
});
const set = (storage: string) => ({
  metadata: { name: "c" },
  spec: { replicas: 2, volumeClaimTemplates: [claim(storage)] },
});

/** Its set and its claims have 10Gi. */
function kubectlWith(expands: boolean): { readonly kubectl: Kubectl; readonly changes: string[] } {
  const changes: string[] = [];
  const kubectl: Kubectl = (verb, kind, name, ...flags) => {
    const bound = { ...claim("10Gi"), metadata: { name }, status: { capacity: { storage: "10Gi" } } };
    if (verb === "get") return Promise.resolve(ranWith(kind === "pvc" ? bound : set("10Gi")));
    if (!flags.includes("--dry-run=server")) changes.push(`${verb} ${name} ${flags[0]}`);
    return Promise.resolve(ranWith(expands ? "" : null));
  };
  return { kubectl, changes };
}

test("a larger size patches the claims, and replaces the StatefulSet without its pods", async () => {
  const { kubectl, changes } = kubectlWith(true);
  const { before, after, grow } = await resizingOf(kubectl, set("0.5Ti"));
  expect([before, after, changes]).toEqual([set("10Gi"), set("0.5Ti"), []]);
  await grow();
  expect(changes).toEqual([
    "patch data-c-0 --type=merge",
    "patch data-c-1 --type=merge",
    "delete c --cascade=orphan",
  ]);
  expect((await sizeWarnings(kubectl, set("0.5Ti")))[0]).toContain("data-c-0 has only 10Gi of 0.5Ti");
});

test("a storage class that cannot expand stops the rollout, and a smaller size has no effect", async () => {
  const { kubectl, changes } = kubectlWith(false);
  await expect(resizingOf(kubectl, set("20Gi"))).rejects.toThrow(
    /allowVolumeExpansion.*put the size 10Gi back/,
  );
  for (const size of ["10240Mi", "10G"]) {
    const { after, grow } = await resizingOf(kubectl, set(size));
    await grow();
    expect([after, changes]).toEqual([set("10Gi"), []]);
  }
  expect(await sizeWarnings(kubectl, set("10G"))).toEqual([expect.stringContaining("cannot shrink to 10G")]);
});

const container = (state: object, lastState = {}) => ({
  containerStatuses: [{ name: "carillon", state, lastState }],
});

test.each([
  [container({ waiting: { reason: "ImagePullBackOff", message: "no such tag" } }), "no such tag"],
  [
    container({ waiting: { reason: "CrashLoopBackOff" } }, { terminated: { reason: "OOMKilled" } }),
    "memory limit",
  ],
  [container({ waiting: { reason: "ContainerCreating" } }), "FailedMount"],
  [null, "exceeded quota"],
])("a pod with %j is down because of %s", async (status, reason) => {
  const events = [{ reason: "FailedMount", message: "create Pod c-0 has exceeded quota" }];
  const pod = status && { metadata: {}, status } as Pod;
  expect(await whyNotRunning(pod, () => Promise.resolve(events))).toContain(reason);
});

test("a wait names the reason of a pod that cannot be scheduled", async () => {
  const conditions = [{ type: "PodScheduled", status: "False", message: "Insufficient cpu" }];
  const { workspace } = workspaceWith((line) =>
    line.includes(" exec ") ? null : { metadata: {}, status: { conditions } }
  );
  expect(troubleOf(await sight(drivers["kubernetes"]!(workspace), node))).toBe(
    "is not running (it cannot be scheduled: Insufficient cpu)",
  );
});

test("an old kubectl is named before anything is applied, and the pod for a version has resources", async () => {
  const { workspace, lines, write } = workspaceWith((line) =>
    line.includes("version --client") ? { clientVersion: { gitVersion: "v1.20.2" } } : { metadata: {} }
  );
  write("secrets/token", "t");
  const driver = drivers["kubernetes"]!(workspace);
  await expect(driver.prepare!([node])).rejects.toThrow("kubectl 1.20: rollouts need 1.23 or later");
  expect(lines).toHaveLength(1);
  await driver.versionOf!(node, "c:1");
  expect(lines.at(-1)).toMatch(/"resources":\{"requests":.*"limits":/);
});

/** The generated objects, and a pod with a plain probe. `field`: what the API server does with the budget's policy. */
function upgradingPod(field: "stores" | "drops" | "refuses") {
  const generated = String(kubernetes.files({ ...plan, image: "c:1" })["nodes.yaml"]);
  const plain = generated.replace(/\/readyz\?[^"]*/, "/readyz");
  type Resource = { kind: string; spec: { template?: object; unhealthyPodEvictionPolicy?: string } };
  const objectsIn = (text: string) => Bun.YAML.parse(text) as Resource[];
  const state = { files: generated, pod: plain, policy: undefined as string | undefined };
  const { workspace, write } = workspaceWith((line, options) => {
    if (line.includes("--kustomize")) {
      return objectsIn(state.files).map((one) => JSON.stringify(one, null, 2)).join("\n");
    }
    if (line.includes("get pod ")) return objectsIn(state.pod).at(-1)!.spec.template;
    if (line.includes("get poddisruption")) return { spec: { unhealthyPodEvictionPolicy: state.policy } };
    if (!line.includes(" apply ")) return "";
    const { items } = JSON.parse(String(options!.input)) as { items: Resource[] };
    const budget = items.find(({ kind }) => kind === "PodDisruptionBudget");
    const policy = budget?.spec.unhealthyPodEvictionPolicy;
    if (policy && field === "refuses") return new Error('unknown field "spec.unhealthyPodEvictionPolicy"');
    if (budget && field === "stores" && !line.includes("--dry-run")) state.policy = policy;
    return { items };
  });
  write("secrets/token", "t");
  return { state, generated, plain, driver: () => drivers["kubernetes"]!(workspace) };
}

test("the budget lets unready pods go only while none has, or is about to get, the plain probe", async () => {
  const { state, generated, plain, driver } = upgradingPod("stores");
  await driver().prepare!([node]);
  expect([await driver().finish!(), state.policy]).toEqual([
    expect.stringContaining("probe in n1"),
    undefined,
  ]);
  state.pod = generated;
  expect([await driver().finish!(), state.policy]).toEqual([null, "AlwaysAllow"]);
  await driver().prepare!([node]);
  expect(state.policy).toBe("AlwaysAllow");

  for (const reverted of [{ files: plain, pod: generated }, { files: generated, pod: plain }]) {
    Object.assign(state, reverted, { policy: "AlwaysAllow" });
    await driver().prepare!([]);
    await driver().finish!();
    expect(state.policy).toBeUndefined();
  }
});

test.each(["drops", "refuses"] as const)(
  "an API server that %s the policy causes a warning",
  async (field) => {
    const { state, generated, driver } = upgradingPod(field);
    state.pod = generated;
    await driver().prepare!([node]);
    expect(await driver().finish!()).toContain("needs version 1.27");
  },
);

test("a namespace that was created again is the same location, but not in another Kubernetes cluster", async () => {
  const driverIn = (system: string | null, namespace: string, uid: string) =>
    drivers["kubernetes"]!(
      workspaceWith((line) =>
        line.includes("--kustomize")
          ? { metadata: { namespace } }
          : line.includes("kube-system")
          ? system
          : uid
      ).workspace,
    );
  const recorded = await driverIn("live", "prod", "1").location!();
  const records = {
    path: ".",
    nodes: [node],
    location: () => Promise.resolve(recorded),
  } as unknown as Records;
  await checkRemoved(driverIn("live", "prod", "2"), records, "a");
  await checkRemoved(driverIn(null, "prod", "1"), records, "a");
  for (const [system, namespace] of [["staging", "prod"], ["live", "other"], [null, "prod"]] as const) {
    await expect(checkRemoved(driverIn(system, namespace, "2"), records, "a")).rejects.toThrow(
      "--new-cluster",
    );
  }
});

test("a record of another cluster, or a damaged one, counts as none", () => {
  const text = JSON.stringify({ cluster: "a", description: "here", ids: ["1"] });
  expect([locationIn(text, "a"), locationIn(text, "b"), locationIn(`<<<<<<<\n${text}`, "a")]).toEqual([
    { description: "here", ids: ["1"] },
    null,
    null,
  ]);
});
