/** Asks the nodes how they are, and the cluster who its members are. A check that fails is never taken for a node that is down. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import type { ClusterConfig } from "../../cluster/document/config_view.ts";
import type { Ran } from "../../runtime/subprocess.ts";
import { exits } from "../command.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Driver } from "./driver.ts";
import { complaintOf, quote } from "./workspace.ts";

export type Sighting =
  | { readonly kind: "responds"; readonly status: ClusterStatus }
  /** It runs, or may run, but does not respond: it is starting, frozen, or listens elsewhere. */
  | { readonly kind: "silent"; readonly reason: string }
  | { readonly kind: "absent" | "stopped"; readonly reason?: string }
  /** `isUnreachable`: not even its machine or the platform could be asked. */
  | { readonly kind: "failed"; readonly error: CarillonError; readonly isUnreachable?: true };

export interface Survey {
  /** The nodes of the directory, and the members that it does not list. */
  readonly seen: ReadonlyMap<string, Sighting>;
  /** Null if no node has reported it. */
  readonly config: ClusterConfig | null;
  /** The nodes of the directory that respond, those in service first. */
  readonly responding: readonly DeployNode[];
}

const flags = "--timeout 5s --ndjson";

/** `known`: the nodes that are not asked. */
export async function survey(
  driver: Driver,
  nodes: readonly DeployNode[],
  known: Survey["seen"],
): Promise<Survey> {
  const seen = new Map(
    await Promise.all(
      nodes.map(async (node) => [node.name, known.get(node.name) ?? await sight(driver, node)] as const),
    ),
  );
  const troubles = ({ name }: DeployNode): number => Number(troubleOf(seen.get(name)) !== null);
  // A node that is not ready may have missed changes of the cluster.
  const responding = nodes.filter(({ name }) => seen.get(name)!.kind === "responds")
    .sort((one, other) => troubles(one) - troubles(other));
  for (const via of responding) {
    const ran = await driver.exec(via, `carillon nodes ls ${flags}`);
    const config = ran.code === 0 ? documentIn(ran) as ClusterConfig | null : null;
    if (config === null) continue;
    await Promise.all(
      config.nodes.filter(({ name }) => !seen.has(name)).map(async ({ name, http }) => {
        const asked = await driver.exec(via, `carillon status --url ${quote(http)} ${flags}`);
        seen.set(name, sightingIn(name, asked));
      }),
    );
    return { seen, config, responding };
  }
  return { seen, config: null, responding };
}

export async function sight(driver: Driver, node: DeployNode): Promise<Sighting> {
  try {
    const sighting = sightingIn(node.name, await driver.exec(node, `carillon status ${flags}`));
    if (sighting.kind === "responds") return sighting;
    const state = await driver.stateOf(node);
    if (state === "running") return sighting;
    const reason = await driver.whyDown?.(node);
    return { kind: state, ...reason !== undefined && { reason } };
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    return { kind: "failed", error, isUnreachable: true };
  }
}

function sightingIn(name: string, ran: Ran): Sighting {
  const said = documentIn(ran) as
    | Partial<ClusterStatus & { error: { message: string; tls?: string } }>
    | null;
  if (said?.notReady !== undefined && said.node === name) {
    return { kind: "responds", status: said as ClusterStatus };
  }
  if (ran.code === exits.unavailable && said?.error !== undefined && said.error.tls === undefined) {
    return { kind: "silent", reason: said.error.message };
  }
  const reason = said?.node === undefined
    ? said?.error?.message ?? complaintOf(ran)
    : `${said.node} responds in its place`;
  const code = ran.code === exits.forbidden ? "forbidden" : "internal";
  const facts = said?.error?.tls === undefined ? {} : { certificate: true };
  const next = said?.error?.tls === "expired" ? "carillon rollout renew" : undefined;
  return {
    kind: "failed",
    error: errorFrom(code, { action: `check ${name}`, text: reason, next }, { facts }),
  };
}

/** The last line of JSON that a command has printed. A login script may print before it. */
export function documentIn({ stdout }: Ran): unknown {
  try {
    return JSON.parse(stdout.split("\n").findLast((line) => line.startsWith("{")) ?? "null");
  } catch {
    return null;
  }
}

/** Why the others cannot rely on the node; null if they can. A drained node still votes and has its data. */
export function troubleOf(sighting: Sighting | undefined): string | null {
  switch (sighting?.kind) {
    case "responds": {
      // A node that is too old sends no kinds, and must reach the refusal of its release.
      const { notReady, notReadyReasons } = sighting.status;
      const reason = notReady.find((_, index) => notReadyReasons?.[index]?.kind !== "drained");
      return reason === undefined ? null : `is not ready (${reason})`;
    }
    case "silent":
      return `does not respond (${sighting.reason})`;
    case "failed":
      return `could not be checked (${sighting.error.message})`;
    default:
      return sighting?.reason === undefined ? "is not running" : `is not running (${sighting.reason})`;
  }
}

export function isDown(sighting: Sighting | undefined): boolean {
  return sighting?.kind === "absent" || sighting?.kind === "stopped";
}

export function isUnreachable(sighting: Sighting | undefined): boolean {
  return sighting?.kind === "failed" && sighting.isUnreachable === true;
}

/** Another node that reports a connection to this one. */
export function witnessOf(name: string, { seen }: Survey): string | undefined {
  return [...seen.keys()].find((other) => other !== name && reaches(seen.get(other), name));
}

/** Whether the node that was seen reports a connection to `peer`. */
export function reaches(sighting: Sighting | undefined, peer: string): boolean {
  return sighting?.kind === "responds" &&
    sighting.status.nodes.some(({ name, connected }) => name === peer && connected);
}

export function statusesIn({ seen }: Survey): ClusterStatus[] {
  return [...seen.values()].flatMap((one) => one.kind === "responds" ? [one.status] : []);
}
