/** Regions in Kubernetes: each is a StatefulSet of its own, because all pods of one have the same affinity. */
import { refuse } from "../../config/read.ts";
import type { DeployNode, Plan } from "./platform.ts";

/** A pod's revision label is the name and 11 more characters, and a label has at most 63. */
const nameMax = 52;

export interface StatefulSet {
  readonly name: string;
  /** Null for the set whose pods run anywhere. */
  readonly region: string | null;
  readonly nodes: readonly DeployNode[];
}

function nameOf(label: string, region: string): string {
  return `${label}-${region.toLowerCase().replace(/[^a-z0-9]+/g, "-")}`;
}

/** Throws CarillonError `config` for a region that cannot name a StatefulSet and its Service. */
export function podName(label: string, region: string, ordinal: number): string {
  const name = nameOf(label, region);
  if (name.length > nameMax) {
    refuse(
      `the StatefulSet "${name}": Kubernetes allows ${nameMax} characters; choose a shorter cluster name`,
    );
  }
  if (!/^[a-z0-9]([\w.-]*[a-z0-9])?$/i.test(region) || name === `${label}-nodes`) {
    refuse(`the region "${region}" in Kubernetes: use the value of the label topology.kubernetes.io/region`);
  }
  return `${name}-${ordinal}`;
}

/** A node's name decides, so that a pod never moves to another set, where its volume would be empty. */
export function setOf({ name, region }: Pick<DeployNode, "name" | "region">, label: string): string {
  return region !== undefined && name.replace(/-\d+$/, "") === nameOf(label, region)
    ? nameOf(label, region)
    : label;
}

export function setsOf({ label, nodes }: Pick<Plan, "label" | "nodes">): StatefulSet[] {
  return [...new Set(nodes.map((node) => setOf(node, label)))].map((name) => {
    const own = nodes.filter((node) => setOf(node, label) === name);
    return { name, region: name === label ? null : own[0]!.region!, nodes: own };
  });
}

/** Sets `replicas` in the text of `nodes.yaml`. Throws CarillonError `config` unless the nodes are the first pods of their sets. */
export function withReplicas(text: string, before: Plan, after: Plan): string {
  const documents = text.split(/(?=^---)/m);
  for (const { name, nodes: old } of setsOf(before)) {
    const { nodes = [] } = setsOf(after).find((set) => set.name === name) ?? {};
    const gap = nodes.map((_, ordinal) => `${name}-${ordinal}`).find((pod) =>
      nodes.every((node) => node.name !== pod)
    );
    if (gap !== undefined) {
      refuse(
        `--remove ${gap}: a StatefulSet drops only its last pod, ${name}-${
          old.length - 1
        }. To move a pod, use "carillon rollout replace ${gap}"`,
      );
    }
    if (nodes.length === old.length) continue;
    const replicas = /^( +replicas: *)\d+/m;
    const marks = [/^kind: StatefulSet/m, new RegExp(`^  name: ["']?${name}["']?\\s`, "m"), replicas];
    const at = documents.findIndex((one) => marks.every((mark) => mark.test(one)));
    if (at === -1) refuse(`nodes.yaml: it needs the StatefulSet ${name}, with a line for its replicas`);
    documents[at] = documents[at]!.replace(replicas, (_, key) => `${key}${nodes.length}`);
  }
  return documents.join("");
}

export function labelsOf(label: string, { region }: Pick<StatefulSet, "region">): string {
  return `{ app: ${label}${region === null ? "" : `, carillon/region: ${JSON.stringify(region)}`} }`;
}

/** The lines of a pod that choose its machine. */
export function placement(label: string, set: StatefulSet): string {
  const selector = `labelSelector: { matchLabels: ${labelsOf(label, set)} }`;
  const term = (key: string): string =>
    `              - matchExpressions:
                  - { key: topology.kubernetes.io/${key}, operator: In, values: [${
      JSON.stringify(set.region)
    }] }\n`;
  const affinity =
    `      # The pods run only on machines whose region or zone has this name, and stay pending without one. The storage
      # class needs volumeBindingMode: WaitForFirstConsumer, so that their volumes are created there too.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
${term("region")}${term("zone")}`;
  // A region's group has no acceptors elsewhere, so sharing a machine is worse than waiting for one.
  const ifUneven = set.region === null
    ? "ScheduleAnyway"
    : "DoNotSchedule\n          nodeTaintsPolicy: Honor";
  return `${set.region === null ? "" : affinity}\
      # Spread the nodes, so that the failure of one machine or zone does not take down several.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ${ifUneven}
          ${selector}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          ${selector}`;
}

export function unplacedNotes(plan: Plan): string[] {
  const unplaced = setsOf(plan).find(({ region }) => region === null)?.nodes ?? [];
  const regions = [...new Set(unplaced.map(({ region = "local" }) => region))];
  return regions.length < 2 ? [] : [
    `the regions ${
      regions.join(", ")
    } are only labels: their pods are one StatefulSet, and may run anywhere. ` +
    "A new cluster with --nodes-per-region or --survive runs each pod in its region",
  ];
}
